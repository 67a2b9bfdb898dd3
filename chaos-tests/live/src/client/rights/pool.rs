//! The tokens, policies and users that all access clients share, at all nodes.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::logins::Person;
use crate::client::recent::Recent;
use crate::random::Random;

/// The most tokens that are in use at one time.
const ALIVE_MAX: usize = 24;
/// The most tokens that are still tried after they have ended, as far as is known.
const ENDED_MAX: usize = 16;
/// Most users at one time.
const USERS_MAX: usize = 6;
/// Most roles with quotas, signing keys that are tried, and people with devices.
const ROLES_MAX: usize = 4;
const KEYS_MAX: usize = 12;
const PEOPLE_MAX: usize = 6;

/// A token that the clients hold. It has no `Debug`, because it contains the token's secret.
#[derive(Clone)]
pub struct Held {
    pub name: String,
    pub secret: String,
    pub accessor: String,
    pub policy: String,
    /// The names of all tokens that this token descends from.
    pub ancestors: Vec<String>,
    /// The role that made the token, if any.
    pub role: Option<String>,
    /// The ID of the token's lease, if it is known.
    pub lease: Option<String>,
}

impl Held {
    fn is_below(&self, name: &str) -> bool {
        self.ancestors.iter().any(|ancestor| ancestor == name)
    }
}

/// A user for logins. It has no `Debug`: it holds a password.
#[derive(Clone)]
pub struct User {
    pub name: String,
    pub password: String,
    /// Wrong passwords still to be tried; afterwards only right ones are.
    pub guesses_left: usize,
    /// When clients stop logging in as this user: microseconds since the run began.
    pub until_us: u64,
}

pub struct Pool {
    parts: Mutex<Parts>,
    names: AtomicU64,
    /// Roles whose tokens a quota limits.
    pub roles: Recent<String>,
    /// Keys that mounts have trusted, with the mounts.
    pub keys: Recent<(String, u64)>,
    pub people: Recent<Person>,
}

impl Default for Pool {
    fn default() -> Self {
        Self {
            parts: Mutex::default(),
            names: AtomicU64::default(),
            roles: Recent::new(ROLES_MAX),
            keys: Recent::new(KEYS_MAX),
            people: Recent::new(PEOPLE_MAX),
        }
    }
}

#[derive(Default)]
struct Parts {
    alive: VecDeque<Held>,
    ended: VecDeque<Held>,
    users: Vec<User>,
    /// Policies that have had their rule.
    policies: Vec<String>,
}

impl Pool {
    /// Returns an unused name that begins with `kind`.
    pub fn fresh(&self, kind: &str) -> String {
        format!("{kind}{}", self.names.fetch_add(1, Ordering::Relaxed))
    }

    /// Empties the pool, because a restore undoes everything in it.
    pub fn clear(&self) {
        *self.parts.lock() = Parts::default();
        self.roles.clear();
        self.keys.clear();
        self.people.clear();
    }

    pub fn add_token(&self, held: Held) {
        let mut parts = self.parts.lock();
        if parts.alive.len() >= ALIVE_MAX
            && let Some(oldest) = parts.alive.pop_front()
        {
            parts.end(oldest);
        }
        parts.alive.push_back(held);
    }

    /// Picks a token that may still be valid.
    pub fn alive(&self, random: &mut Random) -> Option<Held> {
        pick(&self.parts.lock().alive, random)
    }

    /// Picks a token that has ended, as far as is known.
    pub fn ended(&self, random: &mut Random) -> Option<Held> {
        pick(&self.parts.lock().ended, random)
    }

    pub fn all_ended(&self) -> Vec<Held> {
        self.parts.lock().ended.iter().cloned().collect()
    }

    /// Tokens with this policy that may still be valid.
    pub fn with_policy(&self, policy: &str) -> Vec<Held> {
        self.parts.lock().alive.iter().filter(|held| held.policy == policy).cloned().collect()
    }

    /// Descendants of this token that may still be valid.
    pub fn below(&self, name: &str) -> Vec<Held> {
        let parts = self.parts.lock();
        parts.alive.iter().filter(|held| held.is_below(name)).cloned().collect()
    }

    /// Tokens of this role that may still be valid.
    pub fn of_role(&self, role: &str) -> Vec<Held> {
        let parts = self.parts.lock();
        parts.alive.iter().filter(|held| held.role.as_deref() == Some(role)).cloned().collect()
    }

    /// Records the id of a token's lease.
    pub fn name_lease(&self, token: &str, lease: &str) {
        let alive = &mut self.parts.lock().alive;
        alive
            .iter_mut()
            .filter(|held| held.name == token)
            .for_each(|held| held.lease = Some(lease.to_owned()));
    }

    /// Picks a token whose lease ID is known, ended or not, and returns it with that ID.
    pub fn with_lease(&self, random: &mut Random) -> Option<(Held, String)> {
        let parts = self.parts.lock();
        let all = parts.alive.iter().chain(&parts.ended);
        let known: Vec<_> = all.filter_map(|held| Some((held, held.lease.as_ref()?))).collect();
        let (held, lease) = known.get(random.index(known.len().max(1)))?;
        Some(((*held).clone(), (*lease).clone()))
    }

    /// Marks the token and its descendants as ended, or possibly ended.
    pub fn end(&self, name: &str) {
        let mut parts = self.parts.lock();
        let all = std::mem::take(&mut parts.alive);
        let (ended, alive) =
            all.into_iter().partition::<Vec<_>, _>(|held| held.name == name || held.is_below(name));
        parts.alive = alive.into();
        ended.into_iter().for_each(|held| parts.end(held));
    }

    pub fn add_policy(&self, name: &str) {
        let policies = &mut self.parts.lock().policies;
        if !policies.iter().any(|known| known == name) {
            policies.push(name.to_owned());
        }
    }

    /// Stops giving this policy to new tokens.
    pub fn drop_policy(&self, name: &str) {
        self.parts.lock().policies.retain(|known| known != name);
    }

    pub fn policy(&self, random: &mut Random) -> Option<String> {
        let parts = self.parts.lock();
        (!parts.policies.is_empty()).then(|| parts.policies[random.index(parts.policies.len())].clone())
    }

    /// Removes the users whose time is over, and returns whether there is room for another user.
    pub fn wants_users(&self, now_us: u64) -> bool {
        let users = &mut self.parts.lock().users;
        users.retain(|user| now_us < user.until_us);
        users.len() < USERS_MAX
    }

    pub fn add_user(&self, user: User) {
        self.parts.lock().users.push(user);
    }

    /// Picks a user, and returns how many wrong passwords to try now, at most `most`. They are subtracted
    /// from the user's `guesses_left`.
    pub fn guess(&self, random: &mut Random, most: usize) -> Option<(User, usize)> {
        let users = &mut self.parts.lock().users;
        let length = users.len();
        let user = users.get_mut(random.index(length.max(1)))?;
        let guesses = user.guesses_left.min(most);
        user.guesses_left -= guesses;
        Some((user.clone(), guesses))
    }

    /// Gives a guess back to the user, because the server did not check the wrong password.
    pub fn give_back_guess(&self, name: &str) {
        let users = &mut self.parts.lock().users;
        users.iter_mut().filter(|user| user.name == name).for_each(|user| user.guesses_left += 1);
    }
}

impl Parts {
    fn end(&mut self, held: Held) {
        if self.ended.len() >= ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(held);
    }
}

fn pick(from: &VecDeque<Held>, random: &mut Random) -> Option<Held> {
    (!from.is_empty()).then(|| from[random.index(from.len())].clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(name: &str, ancestors: &[&str]) -> Held {
        Held {
            name: name.to_owned(),
            secret: String::new(),
            accessor: String::new(),
            policy: "p".to_owned(),
            ancestors: ancestors.iter().map(|name| (*name).to_owned()).collect(),
            role: None,
            lease: None,
        }
    }

    #[test]
    fn a_lease_is_found_as_long_as_its_token_is_tried() {
        let (pool, mut random) = (Pool::default(), Random::new(1));
        pool.add_token(held("a", &[]));
        assert!(pool.with_lease(&mut random).is_none());
        pool.name_lease("a", "auth/token/create/r/h1");
        for _ in 0..2 {
            let (held, lease) = pool.with_lease(&mut random).unwrap();
            assert_eq!((held.name.as_str(), lease.as_str()), ("a", "auth/token/create/r/h1"));
            pool.end("a");
        }
    }

    #[test]
    fn a_token_ends_with_all_that_were_made_by_it() {
        let pool = Pool::default();
        for (name, ancestors) in [("a", &[][..]), ("b", &["a"]), ("c", &["a", "b"]), ("d", &[])] {
            pool.add_token(held(name, ancestors));
        }
        let names = |tokens: Vec<Held>| tokens.into_iter().map(|held| held.name).collect::<Vec<_>>();
        assert_eq!(names(pool.below("a")), ["b", "c"]);
        pool.end("b");
        assert_eq!(names(pool.with_policy("p")), ["a", "d"]);
        assert_eq!(names(pool.all_ended()), ["b", "c"]);
    }

    #[test]
    fn what_is_too_old_is_tried_as_one_that_has_ended() {
        let pool = Pool::default();
        (0..=ALIVE_MAX).for_each(|number| pool.add_token(held(&number.to_string(), &[])));
        assert_eq!(pool.all_ended()[0].name, "0");
        assert_eq!(pool.with_policy("p").len(), ALIVE_MAX);
    }

    #[test]
    fn a_users_wrong_passwords_are_given_once_each_unless_nobody_looked() {
        let (pool, mut random) = (Pool::default(), Random::new(1));
        assert!(pool.guess(&mut random, 1).is_none());
        let (name, password) = ("ann".to_owned(), String::new());
        pool.add_user(User { name, password, guesses_left: 3, until_us: 10 });
        let mut guess = |most| pool.guess(&mut random, most).unwrap().1;
        assert_eq!((guess(2), guess(2), guess(2)), (2, 1, 0));
        pool.give_back_guess("ann");
        assert_eq!(guess(2), 1);
        assert!(
            pool.wants_users(11) && pool.guess(&mut random, 1).is_none(),
            "the user is no longer used for logins"
        );
    }
}
