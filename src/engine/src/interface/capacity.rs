//! Tells the admin server where memory would not suffice.

use super::{EngineView, LargePartition};
use crate::controller::Shortfall;

/// The replica that is about to outgrow this node, as of the last measurement.
pub fn large_partition(engine: EngineView<'_>) -> Option<&LargePartition> {
    engine.databases.large_partition.found.as_ref()
}

/// The zones and the members whose replicas the other members would have no memory for.
pub fn shortfalls(engine: EngineView<'_>) -> Vec<Shortfall<'_>> {
    engine.node.controller.shortfalls(engine.table())
}
