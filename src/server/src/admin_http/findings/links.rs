//! The findings about the links between the members.

use super::cluster::listed;
use super::{Findings, Kind, counted};
use crate::admin_http::{ClusterStatus, FaultyLinkView, LinkState, QuarantineView};

pub(super) fn find(status: &ClusterStatus, findings: &mut Findings<'_>) {
    let name = |node: &str| status.member(node).map_or_else(|| node.to_owned(), |member| member.name.clone());
    for (kind, state, [one, many], action) in [
        (
            Kind::LinkBroken,
            LinkState::Broken,
            ["link is broken", "links are broken"],
            "Check that the members run, and that firewalls and routes let UDP pass in both directions between their QUIC addresses.",
        ),
        (
            Kind::LinkLossy,
            LinkState::Lossy,
            ["link loses packets", "links lose packets"],
            "Check the network between these members. If one member is part of all these links, check its network interface.",
        ),
    ] {
        let describe = |link: &FaultyLinkView| {
            let mut names: Vec<String> = link.nodes.iter().map(|node| name(node)).collect();
            names.sort_unstable();
            let loss: String =
                if state == LinkState::Lossy { format!(" ({} %)", link.loss_percent) } else { String::new() };
            format!("between {}{loss}", names.join(" and "))
        };
        let links: Vec<String> =
            status.faulty_links.iter().filter(|link| link.state == state).map(describe).collect();
        if !links.is_empty() {
            findings.add(kind, format!("{}: {}", counted(links.len(), one, many), listed(&links)), action);
        }
    }
    if let Some(QuarantineView { node, clean_s, needed_s }) = &status.quarantine {
        let progress: String = match clean_s {
            0 => format!("once its links have been clean for {} minutes", needed_s / 60),
            _ => format!("in {} s if its links stay clean", needed_s.saturating_sub(*clean_s)),
        };
        findings.add(
            Kind::MemberQuarantined,
            format!("{} is in quarantine, because all its links have lost packets. It gets partitions again {progress}", name(node)),
            "Repair the member's network, or replace the member. After the repair, a restart ends the quarantine early.",
        );
    }
}
