//! Asks a cluster for cuts, and keeps the schema and the definitions that only come when they have changed.

use crate::host::{Error, Host, Link, ask, repeat};
use ringdove_core::ids::{Incarnation, TableVersion};
use ringdove_core::observer::{Cut, CutMode, CutRequest, Definitions, HOME, Request, Subscriber};
use ringdove_core::table::Schema;

/// The requests for the cuts of one cluster.
#[derive(Default)]
pub(crate) struct Cuts {
    /// The schema and the definitions at the latest cut.
    pub schema: Schema,
    pub definitions: Definitions,
    /// How the observer describes itself to the cluster.
    pub subscriber: Option<Subscriber>,
    schema_of: (Incarnation, TableVersion),
    definitions_of: (Incarnation, TableVersion),
}

/// The error for a cut that some partition has not taken part in.
pub(crate) fn no_cut() -> Error {
    Error::Unavailable(
        "not all partitions have taken part in a cut; `ringdove status` shows whether some are offline, or whether the cluster is a standby that is still copying"
            .to_owned(),
    )
}

impl Cuts {
    /// Asks for a cut once.
    pub async fn take(&mut self, link: &impl Link, mode: CutMode) -> Result<Cut, Error> {
        let (schema_of, definitions_of) = (self.schema_of, Some(self.definitions_of));
        let request = CutRequest { mode, schema_of, definitions_of, subscriber: self.subscriber.clone() };
        let mut cut: Cut =
            ask::<Option<Cut>>(link, HOME, &Request::Cut(request)).await?.ok_or_else(no_cut)?;
        if cut.details.is_none() {
            return Err(Error::OlderCluster);
        }
        if let Some(schema) = cut.schema.take() {
            self.schema = schema.is_valid().then_some(schema).ok_or_else(Error::malformed)?;
        }
        cut.take_definitions().into_iter().for_each(|definitions| self.definitions = definitions);
        (self.schema_of, self.definitions_of) =
            ((cut.incarnation, cut.versions.0), (cut.incarnation, cut.versions.1));
        Ok(cut)
    }

    /// Asks a standby for its figures until all its partitions answer.
    pub async fn look(&mut self, link: &impl Link, host: &impl Host) -> Result<Cut, Error> {
        repeat(host, "the target", async || self.take(link, CutMode::Look).await).await
    }
}
