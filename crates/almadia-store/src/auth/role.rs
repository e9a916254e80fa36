//! Holds the roles, and finds the permissions that give a user access to keys.

use super::ranges::{GrantedRange, IntervalEnd, RangeTree};
use super::table::User;
use crate::bounds::KeyBounds;
use almadia_command::Permission;
use bytes::Bytes;
use imbl::OrdMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// A kind of access, numbered like etcd's permission types.
#[derive(Clone, Copy)]
pub(super) enum KeyAccess {
    Read = 0,
    Write = 1,
}

/// The permission type that grants both kinds of access.
const READ_WRITE: i32 = 2;

/// A permission's key, its range end, and its number in the order of grants. A role from etcd may have several
/// permissions for the same keys.
type PermissionId = (Bytes, Bytes, u64);

/// All roles. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct RoleTable {
    by_name: OrdMap<Arc<str>, Arc<Role>>,
    /// The ranges of all roles, by [`KeyAccess`].
    ranges: [RangeTree; 2],
}

/// A role.
#[derive(Clone, Default)]
pub struct Role {
    kinds: OrdMap<PermissionId, i32>,
    next_number: u64,
    /// The ranges of `kinds`, by [`KeyAccess`].
    ranges: [RangeTree; 2],
    /// Built on demand, so that a change need not copy it.
    listed: OnceLock<Arc<[Permission]>>,
}

impl Role {
    /// Returns the role's permissions, ordered by key.
    pub fn permissions(&self) -> &[Permission] {
        self.listed.get_or_init(|| {
            let mut kinds = Vec::from_iter(&self.kinds);
            // As etcd lists them.
            kinds.sort_by_key(|((key, _, number), _)| (key, number));
            let permissions = kinds.into_iter().map(|((key, range_end, _), kind)| Permission {
                kind: *kind,
                key: key.clone(),
                range_end: range_end.clone(),
            });
            permissions.collect()
        })
    }

    /// Returns the oldest permission for exactly these keys.
    pub(super) fn find(&self, key: &Bytes, range_end: &Bytes) -> Option<PermissionId> {
        let (id, _) = self.kinds.get_next(&(key.clone(), range_end.clone(), 0))?;
        (id.0 == key && id.1 == range_end).then(|| id.clone())
    }
}

impl RoleTable {
    pub(super) fn get(&self, name: &str) -> Option<&Role> {
        self.by_name.get(name).map(Arc::as_ref)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &Role)> {
        self.by_name.iter().map(|(name, role)| (&**name, &**role))
    }

    /// Adds or replaces a role.
    pub(super) fn insert(&mut self, name: &str, permissions: Vec<Permission>) {
        self.remove(name);
        self.by_name.insert(name.into(), Arc::default());
        for (number, Permission { kind, key, range_end }) in (0..).zip(permissions) {
            self.set(name, (key, range_end, number), Some(kind));
        }
    }

    pub(super) fn remove(&mut self, name: &str) {
        while let Some((id, _)) = self.get(name).and_then(|role| role.kinds.get_min()) {
            self.set(name, id.clone(), None);
        }
        self.by_name.remove(name);
    }

    /// Adds a permission to an existing role, replacing any for the same keys.
    pub(super) fn grant(&mut self, name: &str, Permission { kind, key, range_end }: Permission) {
        let role = &self.by_name[name];
        let id = role.find(&key, &range_end);
        self.set(name, id.unwrap_or((key, range_end, role.next_number)), Some(kind));
    }

    /// Removes an existing role's permissions for exactly these keys.
    pub(super) fn revoke(&mut self, name: &str, key: &Bytes, range_end: &Bytes) {
        while let Some(id) = self.by_name[name].find(key, range_end) {
            self.set(name, id, None);
        }
    }

    /// Whether the user's roles together permit each key of `wanted`. An inverted range contains no key, but its first
    /// key must still be permitted, as in etcd.
    pub(super) fn cover(&self, user: &User, access: KeyAccess, wanted: KeyBounds<'_>) -> bool {
        let mut from = wanted.start;
        loop {
            match self.permitted_end(user, access, KeyBounds::new(from, &[])) {
                Some(IntervalEnd::Before(end)) if wanted.contains(end) => from = end,
                end => return end.is_some(),
            }
        }
    }

    /// Returns the end of one of the user's permissions that overlaps `wanted`.
    ///
    /// This alternates between the user's roles and all roles with such a permission, and ends with the shorter list.
    /// A merged index for each user would instead need memory for the product of users and permissions.
    pub(super) fn permitted_end(
        &self,
        user: &User,
        access: KeyAccess,
        wanted: KeyBounds<'_>,
    ) -> Option<&IntervalEnd> {
        let mut overlapping = self.ranges[access as usize].overlapping(wanted);
        for role in user.roles().filter_map(|name| self.get(name)) {
            if let Some(end) = role.ranges[access as usize].farthest_end(wanted) {
                return Some(end);
            }
            let range = overlapping.next()?;
            if user.has_role(&range.role) {
                return Some(&range.end);
            }
        }
        None
    }

    /// Sets the type of a permission, or removes the permission.
    fn set(&mut self, name: &str, id: PermissionId, kind: Option<i32>) {
        let role = Arc::make_mut(&mut self.by_name[name]);
        let range = Arc::new(GrantedRange {
            start: id.0.clone(),
            end: IntervalEnd::of(KeyBounds::new(&id.0, &id.1)),
            role: name.into(),
            number: id.2,
        });
        role.listed.take();
        role.next_number = role.next_number.max(range.number + 1);
        let earlier = match kind {
            Some(kind) => role.kinds.insert(id, kind),
            None => role.kinds.remove(&id),
        };
        for access in [KeyAccess::Read, KeyAccess::Write] {
            let grants = |kind| kind == Some(access as i32) || kind == Some(READ_WRITE);
            let update = match (grants(earlier), grants(kind)) {
                (false, true) if range.end.is_after(&range.start) => RangeTree::insert,
                (true, false) => RangeTree::remove,
                _ => continue,
            };
            update(&mut role.ranges[access as usize], &range);
            update(&mut self.ranges[access as usize], &range);
        }
    }
}

impl PartialEq for RoleTable {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for RoleTable {}

impl PartialEq for Role {
    fn eq(&self, other: &Self) -> bool {
        self.permissions() == other.permissions()
    }
}

impl Eq for Role {}

impl fmt::Debug for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Role").field(&self.permissions()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const NAMES: [&str; 4] = ["a", "b", "c", "d"];

    fn key() -> impl Strategy<Value = Bytes> {
        vec(0u8..3, 0..3).prop_map(Bytes::from)
    }

    fn permission() -> impl Strategy<Value = Permission> {
        (0..4, key(), key()).prop_map(|(kind, key, range_end)| Permission { kind, key, range_end })
    }

    /// Checks each key of a small key space. Keys longer than any boundary stand for all keys between two boundaries.
    fn check_access(table: &RoleTable, user: &User, held: &[Permission], wanted: KeyBounds<'_>) {
        let world = (0..=3).flat_map(|len| {
            (0..4u8.pow(len)).map(move |number| Vec::from_iter((0..len).map(|at| number >> (2 * at) & 3)))
        });
        let inside = Vec::from_iter(world.filter(|key| key == wanted.start || wanted.contains(key)));
        for access in [KeyAccess::Read, KeyAccess::Write] {
            let is_granted = |key: &Vec<u8>| {
                let mut held = held
                    .iter()
                    .filter(|it| [access as i32, READ_WRITE].contains(&it.kind));
                held.any(|it| KeyBounds::new(&it.key, &it.range_end).contains(key))
            };
            assert_eq!(table.cover(user, access, wanted), inside.iter().all(is_granted));
            assert_eq!(
                table.permitted_end(user, access, wanted).is_some(),
                inside.iter().any(is_granted)
            );
        }
    }

    proptest! {
        /// The model keeps a list for each role. The user lacks the last role.
        #[test]
        fn roles_match_list_model(steps in vec((0..10, 0..NAMES.len(), permission(), key(), key()), 1..80)) {
            let (mut table, mut model) = (RoleTable::default(), NAMES.map(|_| Vec::<Permission>::new()));
            NAMES.iter().for_each(|name| table.insert(name, Vec::new()));
            let user = User { roles: NAMES[..3].iter().copied().collect(), ..User::default() };
            for (action, at, mut given, start, end) in steps {
                let (name, list) = (NAMES[at], &mut model[at]);
                if let Some(existing) = list.get(list.len() / 2).filter(|_| action < 5) {
                    given = Permission { kind: given.kind, ..existing.clone() };
                }
                let is_same = |it: &Permission| it.key == given.key && it.range_end == given.range_end;
                if action == 0 {
                    list.push(given);
                    list.reverse();
                    table.insert(name, list.clone());
                } else if action < 4 {
                    table.revoke(name, &given.key, &given.range_end);
                    list.retain(|it| !is_same(it));
                } else {
                    table.grant(name, given.clone());
                    match list.iter().position(is_same) {
                        Some(same) => list[same] = given,
                        None => list.push(given),
                    }
                }
                list.sort_by_key(|it| it.key.clone());
                prop_assert_eq!(table.get(name).unwrap().permissions(), &list[..]);
                check_access(&table, &user, &model[..3].concat(), KeyBounds::new(&start, &end));
            }
        }
    }
}
