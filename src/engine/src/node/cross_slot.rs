//! Tells the operator about scripts whose keys are in several slots. Some client libraries hide the error of such a script, and then
//! work incorrectly. Other scripts succeed, but become slow as their values grow.

use super::Context;
use crate::message::Message;
use ringdove_commands::command::CrossSlotScript;
use ringdove_core::ids::NodeId;
use ringdove_core::key_groups::{Misfit, remedy};

/// A node reports a problem with the same remedy at most once in this time.
const REPORT_EVERY_US: u64 = 60_000_000;
/// The most reports that a node keeps. It logs no more than these in [`REPORT_EVERY_US`].
const REPORTS_MAX: usize = 16;

/// The scripts that do not fit the cluster's key groups. All times are on the boot-time clock.
#[derive(Default)]
pub(crate) struct CrossSlotScripts {
    /// The last script that has failed with `CROSSSLOT` on this node, and the time of its failure.
    pub latest: Option<(CrossSlotScript, u64)>,
    /// The latest reports of all members, each with its node and its time, oldest first.
    pub reports: Vec<(Misfit, NodeId, u64)>,
}

impl CrossSlotScripts {
    pub fn note_failure(&mut self, cx: &mut Context, failed: CrossSlotScript) {
        if let Some(remedy) = self.report(cx, &Misfit::new(&failed.script, failed.group.clone(), None)) {
            tracing::warn!(
                script = %failed.script,
                "a script failed, and its client library may hide the error (logged once a minute). {remedy}. The error was: {}",
                failed.error
            );
        }
        self.latest = Some((failed, cx.view.now.mono_us));
    }

    pub fn note_copy(&mut self, cx: &mut Context, misfit: &Misfit) {
        if let Some(remedy) = self.report(cx, misfit) {
            tracing::warn!(
                script = %misfit.script,
                bytes = misfit.copied_bytes,
                "a script copies large values between partitions, so it slows down and finally fails as they grow (logged once a \
                 minute). {remedy}"
            );
        }
    }

    /// Tells the members of a misfit on this node, if a report is due. Returns the remedy in that case.
    fn report(&mut self, cx: &mut Context, misfit: &Misfit) -> Option<String> {
        self.keep(misfit, cx.view.me, cx.view.now.mono_us).then(|| {
            cx.tell_members(&Message::Misfit(Box::new(misfit.clone())));
            remedy(cx.view.table.key_groups.as_slice(), misfit.group.as_deref())
        })
    }

    /// Stores a report in place of a similar one, or of the oldest. Returns false if that one is too recent.
    pub fn keep(&mut self, misfit: &Misfit, node: NodeId, now_us: u64) -> bool {
        let similar: Option<usize> = self.reports.iter().position(|(known, of, _)| {
            (*of, &known.group, known.copied_bytes.is_some())
                == (node, &misfit.group, misfit.copied_bytes.is_some())
        });
        if let Some(index) = similar.or((self.reports.len() == REPORTS_MAX).then_some(0)) {
            if now_us < self.reports[index].2 + REPORT_EVERY_US {
                return false;
            }
            self.reports.remove(index);
        }
        self.reports.push((misfit.clone(), node, now_us));
        true
    }
}
