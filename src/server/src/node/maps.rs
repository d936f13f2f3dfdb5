//! Creates named maps on first use.

use super::NodeCore;
use ringdove_client::error::Error;
use ringdove_core::ids::MapId;
use ringdove_core::table::{MapDefaults, MapDefinition};
use std::time::Duration;

/// Maximum time to wait for the cluster to create a map.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the id of the map with this name. If the map doesn't exist, the cluster creates it with `defaults`.
///
/// # Errors
/// [`Error::MapRefused`] if there are too many maps, [`Error::ClusterDown`] if the cluster doesn't create the map in
/// time, or [`Error::ShutDown`] if the node stops.
pub async fn open(core: NodeCore, name: &str, defaults: MapDefaults) -> Result<MapId, Error> {
    let mut tables = core.tables();
    if core.inspect(|engine, _| engine.table().map_id(name).is_none()) {
        let definition = MapDefinition { name: name.to_owned(), defaults };
        core.with(|engine, now| engine.define_map(now, definition));
    }
    let opened = tables.wait_for(|table| table.map_id(name).is_some() || !table.accepts_map(name));
    match tokio::time::timeout(TIMEOUT, opened).await {
        Ok(Ok(table)) => {
            table.map_id(name).ok_or_else(|| Error::MapRefused("there are too many maps".to_owned()))
        }
        Ok(Err(_)) => Err(Error::ShutDown),
        Err(_) => Err(Error::ClusterDown),
    }
}
