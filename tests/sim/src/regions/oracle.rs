//! Decides from the clients' journal alone which values a read may return. It never looks at item versions.
//!
//! A write *supersedes* another if its replica had the other before it began, or if it began later than the other
//! ended by more than all clock errors. A read must return the value of a write that is not superseded by any write
//! that its replica must have. Lost writes, revived items, early expiry and false watermarks all violate that.

use super::Checked;

/// The mark of an item; `None` if there is no item.
pub type Value = Option<u64>;

/// A time that has not come.
pub const NEVER: u64 = u64::MAX;

/// What became of a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Member,
    /// It left after sending its own writes.
    Drained,
    Lost,
}

pub struct Replica {
    pub created_ns: u64,
    pub fate: Fate,
}

#[derive(Clone, Default, Debug)]
pub struct Write {
    pub replica: usize,
    pub key: usize,
    pub value: Value,
    /// [`NEVER`] if it certainly had no effect.
    pub start_ns: u64,
    /// [`NEVER`] unless it was acknowledged.
    pub end_ns: u64,
    /// Bounds on what any clock could have stamped it with.
    pub wall_ns: (u64, u64),
    /// The mark that it overwrote, by its response or its condition.
    pub replaced: Option<u64>,
    /// The item's TTL, as a wall clock time.
    pub expires_ns: Option<u64>,
}

/// A consistent read, or the old item that a write returned.
#[derive(Clone, Default, Debug)]
pub struct Read {
    pub replica: usize,
    pub key: usize,
    pub value: Value,
    pub start_ns: u64,
    pub end_ns: u64,
    /// Whether all replicas claimed to have all writes.
    pub is_final: bool,
}

/// A replica's claim to have all writes of another up to a wall clock time.
pub struct Watermark {
    pub from: usize,
    pub to: usize,
    pub wall_ns: u64,
    pub reported_ns: u64,
}

/// The journal of a run.
#[derive(Default)]
pub struct Oracle {
    pub replicas: Vec<Replica>,
    pub writes: Vec<Write>,
    pub reads: Vec<Read>,
    pub watermarks: Vec<Watermark>,
}

/// A write, with what the journal proves about it.
struct Evidence<'a> {
    write: &'a Write,
    /// Its mark, if no other write has the same.
    identity: Option<u64>,
    /// For each replica, when it had this write or a newer one.
    arrived_ns: Vec<u64>,
}

impl Evidence<'_> {
    fn supersedes(&self, other: &Evidence<'_>) -> bool {
        let Write { replica, start_ns, wall_ns, replaced, .. } = *self.write;
        other.arrived_ns[replica] <= start_ns
            || replaced.is_some() && replaced == other.identity
            || other.write.wall_ns.1 < wall_ns.0
    }
}

impl Oracle {
    /// Checks all reads of a key.
    pub fn check_reads(&self, key: usize) -> Checked {
        let writes = self.evidence(key);
        self.reads.iter().filter(|read| read.key == key).try_for_each(|read| self.check_read(read, &writes))
    }

    /// Checks a key's stream records in one replica, given as old and new values.
    pub fn check_stream(&self, replica: usize, key: usize, records: &[(Value, Value)]) -> Checked {
        let writes = self.evidence(key);
        let mut earlier: Vec<&Evidence<'_>> = Vec::new();
        for &(old, new) in records.iter().filter(|(_, new)| new.is_some()) {
            let Some(found) = writes.iter().find(|write| write.identity == new) else { continue };
            let write = found.write;
            if earlier.iter().any(|earlier| earlier.identity == new || earlier.supersedes(found)) {
                return Err(format!("an old item returns in replica {replica}: {write:?} in {records:?}"));
            }
            if write.replica == replica && write.replaced.is_some() && write.replaced != old {
                return Err(format!("a write is not atomic: {write:?} overwrote {old:?}"));
            }
            earlier.push(found);
        }
        Ok(())
    }

    fn evidence(&self, key: usize) -> Vec<Evidence<'_>> {
        let writes: Vec<&Write> =
            self.writes.iter().filter(|write| write.key == key && write.start_ns != NEVER).collect();
        let mut all = Vec::new();
        for &write in &writes {
            let is_unique = writes.iter().filter(|other| other.value == write.value).count() == 1;
            let identity = write.value.filter(|_| is_unique);
            let reads = self
                .reads
                .iter()
                .filter(|read| identity.is_some() && (read.key, read.value) == (key, identity));
            let claims = self
                .watermarks
                .iter()
                .filter(|claim| claim.from == write.replica && write.wall_ns.1 <= claim.wall_ns);
            let arrivals = reads
                .map(|read| (read.replica, read.end_ns))
                .chain(claims.map(|claim| (claim.to, claim.reported_ns)));
            let mut arrived_ns = vec![NEVER; self.replicas.len()];
            for (replica, at_ns) in arrivals.chain([(write.replica, write.end_ns)]) {
                arrived_ns[replica] = arrived_ns[replica].min(at_ns);
            }
            all.push(Evidence { write, identity, arrived_ns });
        }
        all
    }

    /// Since when a write was in a replica that must pass it on to all others.
    fn safe_ns(&self, write: &Evidence<'_>) -> u64 {
        let keeps = |&replica: &usize| match self.replicas[replica].fate {
            Fate::Member => true,
            Fate::Drained => replica == write.write.replica,
            Fate::Lost => false,
        };
        (0..self.replicas.len()).filter(keeps).map(|replica| write.arrived_ns[replica]).min().unwrap_or(NEVER)
    }

    fn check_read(&self, read: &Read, writes: &[Evidence<'_>]) -> Checked {
        let complete_ns = if read.is_final { NEVER } else { self.replicas[read.replica].created_ns };
        let is_required = |write: &&Evidence<'_>| {
            write.arrived_ns[read.replica] <= read.start_ns || self.safe_ns(write) < complete_ns
        };
        let required: Vec<&Evidence<'_>> = writes.iter().filter(is_required).collect();
        let explains = |candidate: &Evidence<'_>| {
            // An expiry removes only its own item, so it explains nothing once that is superseded.
            let may_have_expired = read.value.is_none() && candidate.write.expires_ns.is_some();
            (candidate.write.value == read.value || may_have_expired)
                && !required.iter().any(|write| write.supersedes(candidate))
        };
        let is_earlier = |Evidence { write, .. }: &&Evidence<'_>| {
            write.start_ns < read.end_ns && (write.replica, write.end_ns) != (read.replica, read.end_ns)
        };
        if read.value.is_none() && required.is_empty() || writes.iter().filter(is_earlier).any(explains) {
            return Ok(());
        }
        let writes: Vec<String> = writes.iter().map(|write| format!("{:?}", write.write)).collect();
        Err(format!("the last writer does not win: {read:?} after\n  {}", writes.join("\n  ")))
    }
}
