//! Logs of simulated runs. Each line begins with the virtual time, and with the node whose engine wrote the line.

use ringdove_core::ids::NodeId;
use std::cell::Cell;
use std::fmt;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

thread_local! {
    /// The time of the simulation on this thread, and the node that is handling an input.
    static PLACE: Cell<(u64, Option<NodeId>)> = const { Cell::new((0, None)) };
}

/// Sets the time and the node of the following lines.
pub(crate) fn set_place(now_us: u64, node: Option<NodeId>) {
    PLACE.set((now_us, node));
}

/// A timer for `tracing_subscriber` that prints the virtual time and the node.
#[derive(Clone, Copy, Debug)]
pub struct VirtualTime;

impl FormatTime for VirtualTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let (now_us, node): (u64, Option<NodeId>) = PLACE.get();
        write!(writer, "{}.{:06}", now_us / 1_000_000, now_us % 1_000_000)?;
        node.map_or(Ok(()), |node| write!(writer, " {node}"))
    }
}
