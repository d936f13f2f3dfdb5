//! The named maps that a client has opened.
//!
//! **Invariant:** a handle only reaches the map with its name. A map's id is valid in one incarnation of a cluster, and a cluster
//! that restarts without its data gives the same ids to other maps. A handle therefore keeps the id that it got first, and each request is
//! translated for the cluster of its link. In another incarnation, the map is opened again first.

use super::link::{Answer, Link, Pending};
use crate::error::Error;
use crate::map::{Caller, MapOpener, WantedEncoding, check_postcard, open_encoded};
use crate::task::Task;
use ringdove_core::client_wire::frame::RequestHead;
use ringdove_core::client_wire::{Outcome, Refusal};
use ringdove_core::ids::{Incarnation, MapId};
use ringdove_core::resp::Reply;
use ringdove_core::table::{MapDefaults, MapDefinition};
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A map's id in the cluster with this incarnation.
pub(super) type Location = (Incarnation, MapId);

#[derive(Clone)]
struct Opened {
    definition: MapDefinition,
    /// The encoding with which the program has opened the map, and whether the map has recorded it.
    encoding: Option<(WantedEncoding, bool)>,
    location: Location,
    /// Whether a deprecated `map` method has opened the map for values in postcard.
    suits_postcard: bool,
}

#[derive(Default)]
struct State {
    handles: HashMap<String, MapId>,
    opened: BTreeMap<MapId, Opened>,
}

#[derive(Default)]
pub(super) struct OpenedMaps {
    state: Mutex<State>,
    /// Lets one call open a map again, while the others wait for the result.
    reopening: tokio::sync::Mutex<()>,
}

/// The ids in a request that differ in the cluster of a link.
pub(super) struct Translation {
    pub map: MapId,
    /// The positions of arguments, each with its new text.
    pub words: Vec<(usize, String)>,
}

impl OpenedMaps {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn handle_of(&self, name: &str) -> Option<MapId> {
        self.state().handles.get(name).copied()
    }

    /// Adds a map, and returns the id for its handles. That is the map's own id, unless an earlier handle has it.
    pub fn add(&self, definition: MapDefinition, location: Location) -> Result<MapId, Error> {
        let State { handles, opened } = &mut *self.state();
        if let Some(&handle) = handles.get(&definition.name) {
            return Ok(handle);
        }
        let others = (1..=u16::MAX).rev().map(MapId).filter(|id| id.slot().is_some());
        let handle: MapId = std::iter::once(location.1)
            .chain(others)
            .find(|id| !opened.contains_key(id))
            .ok_or_else(|| Error::MapRefused("this client has opened too many maps".to_owned()))?;
        handles.insert(definition.name.clone(), handle);
        opened.insert(handle, Opened { definition, encoding: None, location, suits_postcard: false });
        Ok(handle)
    }

    /// Returns the id for a handle that `owner` has opened.
    pub fn adopt(&self, owner: &OpenedMaps, handle: MapId) -> Result<MapId, Error> {
        let Some(theirs) = owner.state().opened.get(&handle).cloned() else { return Ok(handle) };
        let handle: MapId = self.add(theirs.definition, theirs.location)?;
        self.state().opened.entry(handle).and_modify(|ours| {
            ours.encoding = ours.encoding.take().or(theirs.encoding);
            ours.suits_postcard |= theirs.suits_postcard;
        });
        Ok(handle)
    }

    pub fn note_encoding(&self, handle: MapId, wanted: &WantedEncoding, is_recorded: bool) {
        self.state().opened.entry(handle).and_modify(|it| it.encoding = Some((wanted.clone(), is_recorded)));
    }

    /// The handle of a map that has been opened in this way, and has recorded the encoding.
    pub fn opened_with(&self, name: &str, wanted: &WantedEncoding) -> Option<MapId> {
        let handle: MapId = self.handle_of(name)?;
        matches!(&self.state().opened.get(&handle)?.encoding, Some((known, true)) if known == wanted)
            .then_some(handle)
    }

    pub fn suits_postcard(&self, handle: MapId) -> bool {
        self.state().opened.get(&handle).is_some_and(|it| it.suits_postcard)
    }

    pub fn note_postcard(&self, handle: MapId) {
        self.state().opened.entry(handle).and_modify(|it| it.suits_postcard = true);
    }

    /// Translates the map of a request, and the maps that a transaction names.
    pub(super) async fn translate(
        self: &Arc<Self>,
        link: &Link,
        map: MapId,
        args: &[&[u8]],
    ) -> Result<Translation, Error> {
        let mut translation = Translation { map: self.id_at(link, map).await?, words: Vec::new() };
        for (position, handle) in maps_of_transaction(args) {
            let id: MapId = self.id_at(link, handle).await?;
            translation.words.extend((id != handle).then(|| (position, id.0.to_string())));
        }
        Ok(translation)
    }

    /// The id of a map in the cluster of `link`, or else what is needed to open the map there.
    fn look_up(&self, link: &Link, handle: MapId) -> Result<MapId, Box<Opened>> {
        match self.state().opened.get(&handle) {
            None => Ok(handle),
            Some(&Opened { location: (cluster, id), .. })
                if cluster.0 != 0 && cluster == link.incarnation() =>
            {
                Ok(id)
            }
            Some(opened) => Err(Box::new(opened.clone())),
        }
    }

    async fn id_at(self: &Arc<Self>, link: &Link, handle: MapId) -> Result<MapId, Error> {
        if handle.slot().is_none() {
            return Ok(handle);
        }
        match self.look_up(link, handle) {
            Ok(id) => Ok(id),
            Err(_) => {
                let (maps, link) = (self.clone(), link.clone());
                Task::spawn(async move { maps.open_again(&link, handle).await }).await?
            }
        }
    }

    async fn open_again(&self, link: &Link, handle: MapId) -> Result<MapId, Error> {
        let _turn = self.reopening.lock().await;
        let Opened { definition, encoding, suits_postcard, .. } = match self.look_up(link, handle) {
            Ok(id) => return Ok(id),
            Err(opened) => *opened,
        };
        let cluster: Incarnation = link.incarnation();
        if cluster.0 == 0 {
            link.request_table();
        }
        let id: MapId = match &encoding {
            Some((wanted, _)) => open_encoded(link, &definition, wanted).await?,
            None => link.map_id(&definition.name, definition.defaults).await?,
        };
        if suits_postcard {
            check_postcard(link, &definition.name).await?;
        }
        self.state().opened.entry(handle).and_modify(|it| it.location = (cluster, id));
        Ok(id)
    }
}

/// A link makes one attempt at each request that opens a map.
impl Caller for Link {
    async fn call(&self, map: MapId, args: &[&[u8]]) -> Result<Reply, Error> {
        match answer_to(self.send(RequestHead { id: 0, map, partition: None, exactly_once: None }, args))
            .await
        {
            Answer::Reply(Reply::Error(text)) => Err(Error::of_reply(&text)),
            Answer::Reply(reply) => Ok(reply),
            _ => Err(Error::ClusterDown),
        }
    }
}

impl MapOpener for Link {
    const PATIENCE: Duration = Duration::ZERO;

    async fn map_id(&self, name: &str, defaults: MapDefaults) -> Result<MapId, Error> {
        match answer_to(self.open_map(name, defaults)).await {
            Answer::MapOpened(id) => Ok(id),
            Answer::Reply(Reply::Error(text)) => Err(Error::of_reply(&text)),
            Answer::Other(Outcome::Refused(Refusal::MapRefused), cause) => Err(Error::MapRefused(cause)),
            _ => Err(Error::ClusterDown),
        }
    }
}

async fn answer_to(request: Option<Pending>) -> Answer {
    match request {
        Some(pending) => pending.answer(false).await,
        None => Answer::Lost { sent: false },
    }
}

/// The maps that the commit of a transaction names, each with its position. Each item of a commit begins with the number of its
/// remaining words.
fn maps_of_transaction(args: &[&[u8]]) -> Vec<(usize, MapId)> {
    const FIRST_ITEM: usize = 5;
    let number = |at: usize| str::from_utf8(args.get(at)?).ok()?.parse::<u32>().ok();
    let (mut maps, mut at): (Vec<(usize, MapId)>, usize) = (Vec::new(), FIRST_ITEM);
    while let [b"RD.TX", b"RUN", ..] = args
        && let Some(len) = number(at)
    {
        let position: usize = at + 1 + usize::from(args.get(at + 1).is_some_and(|word| *word == b"WATCH"));
        maps.extend(number(position).and_then(|id| u16::try_from(id).ok()).map(|id| (position, MapId(id))));
        at = at.saturating_add(len as usize).saturating_add(1);
    }
    maps
}
