//! Finds out whether a standby has lost records, without the help of its source or its import.

use crate::admission::status_of;
use crate::cuts::no_cut;
use crate::host::{Error, Host, Link, ask, repeat};
use crate::reports::Resume;
use ringdove_core::observer::{Cut, CutRequest, HOME, Phase, Request, Status};

/// The digest of a cluster's keys, if the cluster has one at present.
async fn digest_of(link: &impl Link) -> Result<Option<u64>, Error> {
    let cut: Option<Cut> = ask(link, HOME, &Request::Cut(CutRequest::look())).await?;
    Ok(cut.ok_or_else(no_cut)?.totals.digest)
}

/// Whether a standby has restarted since its last cut.
fn has_restarted(status: &Status) -> bool {
    status.progress.as_ref().is_some_and(|progress| progress.history != status.history)
}

/// Whether a standby with this status and this digest may lack records that it was given.
fn may_lack_records(status: &Status, digest: Option<u64>) -> bool {
    let Some((progress, Resume { checks, .. })) = status.progress.as_ref().zip(Resume::of(status)) else {
        return false;
    };
    match digest.zip(checks.digest) {
        _ if checks.has_standby_lost => true,
        Some((own, expected)) if own == expected || progress.phase == Phase::AtCut => own != expected,
        _ => has_restarted(status),
    }
}

/// Whether a standby that no import changes any more may lack records. `closed` is its status when it was closed. Waits until all
/// partitions answer.
pub(crate) async fn has_lost(link: &impl Link, host: &impl Host, closed: &Status) -> Result<bool, Error> {
    let Some(progress) = &closed.progress else { return Ok(false) };
    let digest: Option<u64> = repeat(host, "the cluster", async || digest_of(link).await).await?;
    let status: Status = status_of(link, host).await?;
    if status.progress.is_some() {
        return Ok(may_lack_records(&status, digest));
    }
    // An import or another operator has opened the standby meanwhile, which removes the digest that could rule out a loss. The
    // standby may also have restarted since it was closed.
    Ok(progress.history != status.history
        || (progress.moment.is_some() && matches!(progress.phase, Phase::Copying { .. })))
}

/// Whether a cluster is a standby that has restarted since its last cut, and cannot show that it has all its records.
///
/// # Errors
/// If the cluster does not report its status.
pub async fn is_damaged_standby(link: &impl Link) -> Result<bool, Error> {
    if !has_restarted(&ask(link, HOME, &Request::Status { with_resume: false }).await?) {
        return Ok(false);
    }
    let digest: Option<u64> = digest_of(link).await.ok().flatten();
    let status: Status = ask(link, HOME, &Request::Status { with_resume: true }).await?;
    // An import may have reached a new cut meanwhile, to which the digest does not belong.
    Ok(has_restarted(&status) && may_lack_records(&status, digest))
}
