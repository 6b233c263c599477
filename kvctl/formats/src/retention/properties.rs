//! Runs random sequences of writes, backups, lost clusters and wrong clocks against retention and the choice to
//! restore.
//!
//! The model knows the true order, cluster and keys of each backup. The code under test sees only names and sizes, as
//! it does for encrypted backups.

use proptest::prelude::*;

use super::{MAX_DROPS, expired_backups};
use crate::backup::BackupHeader;
use crate::choice::{self, BackupCriteria};
use crate::name::tests::HOUR;
use crate::name::{self, BackupContents, BackupEntry, BackupSeries};

const START: u64 = 1_700_000_000_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BackupKind {
    Normal,
    WithoutQuorum,
    /// Taken through a load balancer in front of old nodes.
    WithoutId,
    /// A backup with no key count, taken by release 0.3.0 without `--keep`.
    Uncounted,
}

#[derive(Debug, Clone)]
enum ModelEvent {
    SetKeys(u64),
    LoseCluster,
    SkewClock { hours: i64 },
    Backup { kind: BackupKind, keep: usize },
}

#[derive(Debug)]
struct TakenBackup {
    name: String,
    cluster: u32,
    keys: u64,
    kind: BackupKind,
}

#[derive(Default)]
struct RetentionModel {
    cluster: u32,
    keys: u64,
    skew_hours: i64,
    /// All backups in their true order, including the deleted ones.
    taken: Vec<TakenBackup>,
    stored: Vec<BackupEntry>,
}

impl RetentionModel {
    fn apply(&mut self, event: &ModelEvent) {
        match *event {
            ModelEvent::SetKeys(keys) => self.keys = keys,
            ModelEvent::LoseCluster => (self.cluster, self.keys) = (self.cluster + 1, 0),
            ModelEvent::SkewClock { hours } => self.skew_hours = hours,
            ModelEvent::Backup { kind, keep } => self.back_up(kind, keep),
        }
    }

    /// The extra microsecond keeps names unique under any skew.
    fn now(&self) -> u64 {
        START + self.taken.len() as u64 * (HOUR + 1)
    }

    fn id(&self) -> String {
        format!("{:08x}", self.cluster)
    }

    /// Stores a backup of the current keys. If its name has a key count, also applies retention and checks each
    /// deletion.
    fn back_up(&mut self, kind: BackupKind, keep: usize) {
        const OVERHEAD_BYTES: u64 = 2000;
        const BYTES_PER_KEY: u64 = 100;

        let clock = self.now().saturating_add_signed(self.skew_hours * i64::try_from(HOUR).unwrap());
        let head = BackupHeader::new("prod", (kind != BackupKind::WithoutId).then(|| self.id()), b"", clock);
        let (compressed, encrypted) = (true, true);
        let mut name = name::for_new_backup(&head, compressed, encrypted);
        if kind != BackupKind::Uncounted {
            name = BackupContents { keys: self.keys, without_quorum: kind == BackupKind::WithoutQuorum }.add_to(&name);
        }
        self.taken.push(TakenBackup { name: name.clone(), cluster: self.cluster, keys: self.keys, kind });

        let name::ParsedBackupName { micros, series, contents } = name::parse(&name).unwrap();
        let bytes = OVERHEAD_BYTES + BYTES_PER_KEY * self.keys;
        let new = BackupEntry { name, micros, series: series.unwrap(), contents, bytes, modified_micros: clock };
        self.stored.push(new.clone());
        if kind != BackupKind::Uncounted {
            let deleted: Vec<BackupEntry> = expired_backups(&self.stored, &new, keep).into_iter().cloned().collect();
            self.stored.retain(|entry| !deleted.contains(entry));
            deleted.iter().for_each(|entry| self.check_deletion(self.taken_backup(entry), keep));
        }
    }

    fn taken_backup(&self, entry: &BackupEntry) -> &TakenBackup {
        self.taken.iter().find(|backup| backup.name == entry.name).unwrap()
    }

    fn survives(&self, backup: &TakenBackup) -> bool {
        self.stored.iter().any(|entry| entry.name == backup.name)
    }

    fn check_deletion(&self, deleted: &TakenBackup, keep: usize) {
        assert!(deleted.cluster == self.cluster && deleted.kind != BackupKind::WithoutId, "{deleted:?}");
        let own = self.taken.iter().filter(|backup| backup.cluster == self.cluster && self.survives(backup));
        // A comparison by size is less exact than one by keys, hence a third rather than half.
        assert!(own.clone().any(|backup| backup.keys * 3 >= deleted.keys), "nothing replaces {deleted:?}");
        assert!(own.filter(|backup| backup.keys > 0 && backup.kind != BackupKind::WithoutQuorum).count() >= keep);
    }

    /// Asserts that an empty or future-dated backup is never chosen without a concern. Choosing none is always safe.
    fn check_restore(&self) {
        let target = BackupSeries::new("prod", Some(&self.id()), b"");
        let wanted = BackupCriteria { target: Some(&target), ..BackupCriteria::default() };
        let Ok(chosen) = choice::choose(&self.stored, &wanted) else { return };

        // Clocks are wrong by whole hours, so half an hour separates a fast clock from a correct one.
        let is_future_dated = chosen.micros > self.now() + HOUR / 2;
        let is_known_empty = self.taken_backup(chosen).keys == 0 && chosen.contents.is_some();
        if is_future_dated || is_known_empty {
            assert!(!choice::find_restore_concerns(&self.stored, chosen, &wanted, self.now()).is_empty(), "{chosen:?}");
        }
    }
}

fn key_counts() -> impl Strategy<Value = u64> {
    prop_oneof![0..3_u64, 0..1000_u64, 900..1000_u64]
}

fn events() -> impl Strategy<Value = ModelEvent> {
    use BackupKind::{Normal, Uncounted, WithoutId, WithoutQuorum};
    let kinds = prop_oneof![5 => Just(Normal), 1 => Just(WithoutQuorum), 1 => Just(WithoutId), 1 => Just(Uncounted)];
    prop_oneof![
        6 => key_counts().prop_map(ModelEvent::SetKeys),
        1 => Just(ModelEvent::LoseCluster),
        2 => prop_oneof![Just(0), -9..9_i64, -9000..9000_i64].prop_map(|hours| ModelEvent::SkewClock { hours }),
        14 => (kinds, 1..4_usize).prop_map(|(kind, keep)| ModelEvent::Backup { kind, keep }),
    ]
}

proptest! {
    #[test]
    fn the_newest_backup_with_data_always_survives(events in prop::collection::vec(events(), 0..80)) {
        let mut world = RetentionModel::default();
        for event in &events {
            world.apply(event);
            for of_cluster in world.taken.chunk_by(|one, next| one.cluster == next.cluster) {
                let mut with_data = of_cluster.iter().filter(|backup| backup.keys > 0);
                let with_quorum = with_data.clone().rfind(|backup| backup.kind != BackupKind::WithoutQuorum);
                for newest in with_data.next_back().into_iter().chain(with_quorum) {
                    prop_assert!(world.survives(newest), "{newest:?}");
                }
            }
            world.check_restore();
        }
    }

    #[test]
    fn the_backup_before_the_last_drop_survives_and_others_expire(
        counts in prop::collection::vec(key_counts(), 1..120),
        keep in 1..4_usize,
    ) {
        let mut world = RetentionModel::default();
        for keys in counts.into_iter().chain([1000; 3]) {
            world.keys = keys;
            world.back_up(BackupKind::Normal, keep);
            let last_drop = world.taken.windows(2).rfind(|pair| pair[1].keys * 2 < pair[0].keys);
            prop_assert!(last_drop.is_none_or(|pair| world.survives(&pair[0])), "{last_drop:?}");
        }
        let extra = &world.stored[..world.stored.len() - keep];
        prop_assert!(extra.chunk_by(|old, new| new.keys() < old.keys()).count() <= MAX_DROPS);
    }
}
