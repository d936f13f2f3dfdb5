//! Computes what a change of the shared settings or of the users does to a table, by the [rule](super) for those settings.

use super::{
    ACL_FILE, Declaration, EVENTS, EVICTION, FileDigest, MEMORY_LIMIT, Offer, PASSWORD, PROTECTED_MODE,
    SURVIVAL, SettingsChange, Shared, Value, Values, counts,
};
use crate::acl::{DEFAULT_USER, PasswordHash, Rule, User};
use crate::catalog::users::Effect;
use crate::catalog::{Catalog, CatalogChange, Definition, Key, PERMANENT_BYTES_MAX, Refusal, UserChange};
use crate::ids::{Level, NodeId};
use crate::notifications::Classes;
use crate::table::{Survival, Table};
use std::sync::Arc;

/// The number of outdated values that are remembered.
const OUTDATED_MAX: usize = 1_024;
/// Stands in the combined offers for a parameter that the cluster leaves to each node for now.
const DISPUTED: Value = Value::Text(String::new());

/// The state of everything that a change may affect, after that change.
pub(in crate::catalog) struct Outcome {
    shared: Shared,
    /// The changes of the users. That of the user `default` is added last.
    users: Effect,
    default: User,
    survival: Survival,
    notifications: Classes,
    /// The catalog's settings that are removed.
    removed: Vec<String>,
}

impl Outcome {
    /// The outcome of a change that the member `by` requests, or `None` if the catalog applies such a change by itself.
    pub fn of(table: &Table, by: NodeId, change: &CatalogChange) -> Result<Option<Outcome>, Refusal> {
        use CatalogChange::{Settings, SourceUsers, Users};
        match change {
            Settings(_) if table.level < Level::SHARED_SETTINGS => return Err(Refusal::Invalid),
            Settings(_) | Users(_) | SourceUsers(..) if table.level >= Level::SHARED_SETTINGS => {}
            _ => return Ok(None),
        }
        table.catalog.check_role(change)?;
        let before: User = table.catalog.stored_default();
        let mut outcome = Outcome {
            shared: table.catalog.shared().clone(),
            users: Effect::default(),
            default: before.clone(),
            survival: table.settings.survival,
            notifications: table.notifications,
            removed: Vec::new(),
        };
        match change {
            Settings(change) => outcome.change_settings(table, by, change)?,
            Users(change) => outcome.follow_command(table, by, change)?,
            SourceUsers(_, change) => outcome.change_users(table, change, false)?,
            _ => {}
        }
        // A node with a password does not enter such a cluster, and a refused declaration would keep its node from serving.
        let is_declaration: bool = matches!(change, Settings(SettingsChange::Declare { .. }));
        if outcome.default.is_guarded() && !before.is_guarded() && !is_declaration && needs_secret(table) {
            return Err(Refusal::NeedsSecret);
        }
        if outcome.default != before {
            outcome.users.users.insert(DEFAULT_USER.to_owned(), Some(Arc::new(outcome.default.clone())));
        }
        if !outcome.users.users.is_empty() && !matches!(change, SourceUsers(..)) {
            table.catalog.check_role(&Users(UserChange::Delete(Default::default())))?;
        }
        let state = &table.catalog.0;
        let freed: usize = state.entries.get(&Key::Shared).map_or(0, |entry| entry.definition.bytes());
        let is_kept: bool = outcome.shared == *table.catalog.shared();
        let needed: usize = if is_kept { freed } else { outcome.shared.bytes() };
        match state.permanent_bytes_after(&outcome.users) - freed + needed <= PERMANENT_BYTES_MAX {
            true => Ok(Some(outcome)),
            false => Err(Refusal::NoRoomForUsers),
        }
    }

    /// Whether `table` is in this state already.
    pub fn is_reached_by(&self, table: &Table) -> bool {
        self.shared == *table.catalog.shared()
            && self.users.is_empty()
            && (self.survival, self.notifications) == (table.settings.survival, table.notifications)
            && self.removed.iter().all(|name| table.catalog.setting(name).is_none())
    }

    /// Changes the table for which this outcome was computed.
    pub fn apply_to(self, table: &mut Table) {
        (table.settings.survival, table.notifications) = (self.survival, self.notifications);
        let is_changed: bool = self.shared != *table.catalog.shared();
        let state = Arc::make_mut(&mut table.catalog.0);
        self.removed.into_iter().for_each(|name| state.remove(&Key::Setting(name)));
        if is_changed {
            state.remove(&Key::Shared);
        }
        state.apply_effect(self.users);
        if is_changed {
            state.add(Definition::Shared(Arc::new(self.shared)));
        }
    }

    fn change_settings(&mut self, table: &Table, by: NodeId, change: &SettingsChange) -> Result<(), Refusal> {
        let values: &Values = match change {
            SettingsChange::Declare { declaration, offer, users } => {
                let is_repeated: bool = self.shared.declaration_of(by) == Some(declaration);
                self.record(table, by, declaration);
                return match self.shared.is_adopted {
                    true => self.agree(table, &declaration.values, users.as_deref(), is_repeated),
                    false => self.adopt(table, offer),
                };
            }
            SettingsChange::Set(values) => values,
            SettingsChange::Unset(names, values) => {
                names.iter().for_each(|name| self.shared.values.remove(name));
                self.removed.extend(names.iter().map(|name| Catalog::setting_of_parameter(name)));
                values
            }
        };
        if values.get(PASSWORD).is_some() {
            self.revoke_files(table);
        }
        values.iter().try_for_each(|(name, value)| self.set(name, value))
    }

    /// Puts a value into effect.
    fn set(&mut self, name: &str, value: &Value) -> Result<(), Refusal> {
        match (name, value) {
            (SURVIVAL, Value::Text(text)) => self.survival = text.parse().map_err(|_| Refusal::Invalid)?,
            (EVENTS, Value::Text(text)) => {
                self.notifications = Classes::parse(text).ok_or(Refusal::Invalid)?
            }
            (_, Value::Text(_)) => self.shared.values.insert(name, value.clone()),
            (_, Value::Password(password)) => self.default.set_password(*password),
            (_, Value::AclFile(_)) => {}
        }
        Ok(())
    }

    /// Replaces the declaration of `by`, and forgets those of former members.
    fn record(&mut self, table: &Table, by: NodeId, declaration: &Declaration) {
        let declared = &mut self.shared.declared;
        if declared.iter().all(|(known, _)| known != declaration) {
            declared.push((declaration.clone(), Vec::new()));
        }
        let mut is_listed: bool = false;
        declared.retain_mut(|(known, nodes)| {
            let is_own: bool = known == declaration && !std::mem::replace(&mut is_listed, true);
            nodes.retain(|&node| table.members.contains_key(&node) && (is_own || node != by));
            nodes.extend(Some(by).filter(|by| is_own && !nodes.contains(by)));
            !nodes.is_empty()
        });
    }

    /// Adds an offer to the earlier ones, and adopts the result once all live members have made theirs.
    fn adopt(&mut self, table: &Table, offer: &Offer) -> Result<(), Refusal> {
        for (name, value) in offer.values.iter() {
            let winner: &Value = match self.shared.offered.values.get(name) {
                // Either value would lock out the clients of one node, or open another node.
                Some(known) if name == PROTECTED_MODE && known != value => &DISPUTED,
                Some(known) if risk(name, known) < risk(name, value) => continue,
                Some(known) if risk(name, known) == risk(name, value) && !offer.is_leader => continue,
                _ => value,
            };
            self.shared.offered.values.insert(name, winner.clone());
        }
        self.shared.offered.is_upgrade |= offer.is_upgrade;
        let Some(mut agreed) = self.shared.new_agreements(table) else { return Ok(()) };
        let Offer { values: offered, is_upgrade, .. } = std::mem::take(&mut self.shared.offered);
        // A command since the level has risen is later than every offer.
        agreed.extend(&self.shared.agreed);
        for (name, text) in offered.texts().filter(|it| offered.get(it.0) != Some(&DISPUTED)) {
            if self.shared.values.get(name).is_none() && ![EVENTS, SURVIVAL].contains(&name) {
                self.shared.values.insert_text(name, text);
            }
        }
        // An ACL file or a command may have given the user its own passwords.
        let takes_password: bool = self.default.uses_node_password || (!is_upgrade && self.default.is_open());
        if let Some(password) = offered.password().filter(|_| takes_password) {
            let own: Vec<PasswordHash> = std::mem::take(&mut self.default.passwords);
            self.default.set_password(Some(password));
            self.default.passwords.extend(own.into_iter().filter(|it| *it != password));
        }
        if is_upgrade || !takes_password {
            self.revoke_files(table);
        }
        // A file that only some members have read may come from ACL SAVE.
        let files = self.shared.declared.iter().filter_map(|it| it.0.values.get(ACL_FILE));
        let files: Vec<Value> =
            files.filter(|_| is_upgrade && agreed.get(ACL_FILE).is_none()).cloned().collect();
        files.into_iter().for_each(|file| self.note_outdated(file, 0));
        let stored = table.catalog.stored_parameters().filter(|(name, _)| *name != MEMORY_LIMIT);
        self.removed.extend(stored.map(|(name, _)| Catalog::setting_of_parameter(name)));
        (self.shared.agreed, self.shared.is_adopted) = (agreed, true);
        Ok(())
    }

    /// Applies the new agreements. One on an ACL file waits for a declaration that brings the file's `users`. A new declaration
    /// completes only the agreements on the settings that it has `declared`. The others wait until a member repeats its declaration.
    fn agree(
        &mut self,
        table: &Table,
        declared: &Values,
        users: Option<&[Arc<User>]>,
        is_repeated: bool,
    ) -> Result<(), Refusal> {
        // The order of the names lets a password replace that of an ACL file.
        for (name, value) in self.shared.new_agreements(table).unwrap_or_default().iter() {
            let former_holders: Option<u32> = self.shared.former_holders(value);
            match value {
                _ if !is_repeated && declared.get(name).is_none() => continue,
                Value::AclFile(Some(file)) if former_holders.is_none() => {
                    let Some(users) = users.filter(|users| FileDigest::of(users) == *file) else { continue };
                    let password = declared.password().filter(|it| self.default.passwords.contains(it));
                    self.change_users(table, &UserChange::Load(users.to_vec()), self.may_file_open())?;
                    if password.is_some() && !self.default.passwords.is_empty() {
                        self.default.set_password(password);
                    }
                    self.forget_outdated(value);
                }
                // A revoked password returns only if an operator has given it to a further member.
                Value::Password(Some(it)) if former_holders < Some(self.shared.holders(table, *it)) => {
                    self.set(name, value)?;
                    self.forget_outdated(value);
                }
                Value::Text(_) => self.set(name, value)?,
                // Neither a missing file nor an outdated one is an explicit step.
                Value::AclFile(_) => self.forget_outdated(value),
                Value::Password(_) => {}
            }
            self.shared.agreed.insert(name, value.clone());
        }
        Ok(())
    }

    /// Forgets the outdated values of the same kind as `value`.
    fn forget_outdated(&mut self, value: &Value) {
        self.shared.outdated.retain(|it| std::mem::discriminant(&it.0) != std::mem::discriminant(value));
    }

    /// Records that the members have the ACL file with these users. They have read their files before, and must not agree on those later.
    fn agree_on_file(&mut self, users: &[Arc<User>]) {
        let file = Value::AclFile(Some(FileDigest::of(users)));
        self.forget_outdated(&file);
        for (Declaration { values, .. }, _) in &mut self.shared.declared {
            if matches!(values.get(ACL_FILE), Some(Value::AclFile(Some(_)))) {
                values.insert(ACL_FILE, file.clone());
            }
        }
        self.shared.agreed.insert(ACL_FILE, file);
    }

    /// Applies a change of the users that a command or a starting node requests.
    fn follow_command(&mut self, table: &Table, by: NodeId, change: &UserChange) -> Result<(), Refusal> {
        let may_open: bool = match change {
            UserChange::Load(_) => self.may_file_open(),
            UserChange::Seed(_) => !self.shared.is_adopted,
            _ => true,
        };
        self.change_users(table, change, may_open)?;
        let resets = |rule: &Rule| matches!(rule, Rule::Reset | Rule::ResetPasswords | Rule::NoPassword);
        match change {
            UserChange::Set(name, rules) if name == DEFAULT_USER && rules.iter().any(resets) => {
                self.revoke_files(table)
            }
            // An earlier save has been overwritten on this member, so only an operator can give that file to all members.
            UserChange::Saved(users)
                if table.members.values().any(|it| it.node != by && counts(table, it)) =>
            {
                let file = Value::AclFile(Some(FileDigest::of(users)));
                self.forget_outdated(&file);
                self.note_outdated(file, 0);
            }
            UserChange::Saved(users) | UserChange::Load(users) => self.agree_on_file(users),
            _ => {}
        }
        Ok(())
    }

    /// Whether a line of an ACL file may remove the last password. A line that was there before the password was set may not.
    fn may_file_open(&self) -> bool {
        let mut known =
            self.shared.agreed.get(ACL_FILE).into_iter().chain(self.shared.outdated.iter().map(|it| &it.0));
        !known.any(|it| matches!(it, Value::AclFile(Some(file)) if file.opens_default))
    }

    /// Applies a change of the users. The user `default` is never deleted, and keeps its guard unless `may_open`.
    fn change_users(&mut self, table: &Table, change: &UserChange, may_open: bool) -> Result<(), Refusal> {
        self.users = table.catalog.0.effect_of(change)?;
        let Some(Some(new)) = self.users.users.remove(DEFAULT_USER) else { return Ok(()) };
        if may_open || new.is_guarded() || !self.default.is_guarded() {
            self.default = User::clone(&new);
        } else {
            (self.default.root, self.default.selectors) = (new.root.clone(), new.selectors.clone());
        }
        Ok(())
    }

    /// Revokes the passwords of the members' files.
    fn revoke_files(&mut self, table: &Table) {
        let all = self.shared.declared.iter().map(|it| &it.0.values).chain([&self.shared.agreed]);
        for password in all.filter_map(Values::password).collect::<Vec<PasswordHash>>() {
            self.note_outdated(Value::Password(Some(password)), self.shared.holders(table, password));
        }
    }

    fn note_outdated(&mut self, value: Value, holders: u32) {
        let outdated: &mut Vec<(Value, u32)> = &mut self.shared.outdated;
        match outdated.iter_mut().find(|(known, _)| *known == value) {
            Some((_, known)) => *known = holders.max(*known),
            None => outdated.push((value, holders)),
        }
        outdated.drain(..outdated.len().saturating_sub(OUTDATED_MAX));
    }
}

/// Ranks the values of a setting for the adoption. The lowest rank wins.
fn risk(name: &str, value: &Value) -> u8 {
    match value {
        Value::Text(policy) if name == EVICTION && policy.starts_with("allkeys") => 2,
        Value::Text(policy) if name == EVICTION && policy.starts_with("volatile") => 1,
        Value::Password(None) => 1,
        _ => 0,
    }
}

/// Whether the cluster has several members, and relies on the built-in secret. A password would lock those members out.
fn needs_secret(table: &Table) -> bool {
    let members = || table.members.values().filter(|member| counts(table, member));
    let declarations = || members().filter_map(|member| table.catalog.shared().declaration_of(member.node));
    members().nth(1).is_some() && declarations().any(|it| !it.has_secret)
}
