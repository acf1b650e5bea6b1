//! Tombstones are invisible, stay until the floor passes them, and keep deleted items from returning.

use super::*;
use evenkeel_partition::{ExpiredRow, RangeRequest, mutants};

#[test]
fn tombstones_are_invisible_and_purged_up_to_the_floor() {
    on_leader(&mut start(expiry(), &[]).0, async |partition| {
        for sort in 1..=6 {
            merge(partition, sort, 10 * sort, None).await.unwrap();
        }
        merge(partition, 1, 70, None).await.unwrap();
        partition.put(&key(2), &item("again")).await.unwrap();
        let page = partition.range(RangeRequest::all()).await.unwrap();
        assert_eq!(
            (page.items.len(), page.scanned, partition.counts().items, partition.counts().bytes),
            (1, 1, 1, 9)
        );
        assert_eq!(partition.global().count_tombstones(100).await.unwrap(), 6);
        let applied = partition.applied();
        assert_eq!((purge(partition).await, partition.applied()), (0, applied));
        raise_floor(partition, 50).await;
        assert_eq!(purge(partition).await, 4);
        let left: Vec<_> =
            scan(partition).await.iter().map(|row| (row.key.to_vec(), row.item.is_some())).collect();
        assert_eq!(left, [(key(1), false), (key(2), true), (key(6), false)]);
        let one = partition.global().scan(&key(1), Some(&[key(1), vec![0]].concat()), 9, 99).await.unwrap();
        assert_eq!((one.rows.len(), one.purged), (1, Timestamp(50)));

        partition
            .global()
            .configure(&ReplicationConfig { version: 2, peers: Vec::new(), ..config() })
            .await
            .unwrap();
        partition.delete(&key(2)).await.unwrap();
        assert_eq!((purge(partition).await, scan(partition).await), (2, vec![]));
        assert_eq!(partition.global().count_tombstones(100).await.unwrap(), 0);
    });
}

#[test]
fn a_full_page_ends_at_its_last_item_after_many_tombstones() {
    fn long_key(sort: u64) -> Vec<u8> {
        encode_key(&partition_key("a"), Some(&KeyValue::S(format!("{sort:04}{}", "x".repeat(6000)))))
    }
    let (mut world, _) = start(TableFeatures::default(), &[]);
    // Reads double in size. That of rows 765 to 1532 both fills the page and passes 8 MiB of skipped rows.
    for first in (0..1540).step_by(20) {
        on_leader(&mut world, async move |partition| {
            let (keys, live) = ((first..first + 20).map(long_key).collect::<Vec<_>>(), item("live"));
            let rows = keys.iter().zip(first..).map(|(key, sort)| RemoteRow {
                key,
                version: remote(1),
                item: (1000..1003).contains(&sort).then_some(&live[..]),
            });
            partition.global().merge(&batch(rows.collect())).await.unwrap();
        });
    }
    on_leader(&mut world, async |partition| {
        let page = partition.range(RangeRequest { items_max: 3, ..RangeRequest::all() }).await.unwrap();
        assert_eq!((page.items.len(), page.more), (3, true));
        assert_eq!(page.last.as_deref(), Some(&long_key(1002)[..]));
    });
}

#[test]
fn a_late_duplicate_does_not_revive_a_purged_item() {
    check_rule(&[mutants::FLOOR_IGNORED], async |partition| {
        merge(partition, 1, 20, None).await.unwrap();
        raise_floor(partition, 20).await;
        assert_eq!(purge(partition).await, 1);
        merge(partition, 1, 10, Some(&item("late"))).await.unwrap();
        read(partition, 1).await.is_none()
    });
}

#[test]
fn both_children_keep_the_floor_and_purge_their_tombstones() {
    for (mutants, restarts) in
        [(&[][..], false), (&[][..], true), (&[mutants::FLOOR_LOST_IN_SPLIT][..], false)]
    {
        let (mut world, _) = start(TableFeatures::default(), mutants);
        on_leader(&mut world, async |partition| {
            for sort in 1..=6 {
                merge(partition, sort, 30, None).await.unwrap();
            }
            raise_floor(partition, 20).await;
        });
        split(&mut world, 4);
        if restarts {
            restart_all(&mut world);
        }
        for (at, absent) in [(0, 0), (1, 9)] {
            let child = half(&mut world, at);
            run(&mut world, child, async move |child| {
                assert_eq!(scan(child).await.len(), 3);
                for mut walk in child.changelog().head(tenure(child)).await.unwrap().unwrap().walks {
                    while let Some(next) = child.changelog().walk(tenure(child), &walk, 2).await.unwrap().next
                    {
                        walk.from = next;
                    }
                }
                merge(child, absent, 20, Some(&item("late"))).await.unwrap();
                assert_eq!(read(child, absent).await.is_none(), mutants.is_empty());
                raise_floor(child, 30).await;
                assert_eq!(purge(child).await, 3);
            });
        }
    }
}

#[test]
fn items_expire_after_the_floor_and_tokens_regardless() {
    check_rule(&[mutants::TTL_IGNORES_FLOOR], async |partition| {
        let now = partition.wall_ns();
        let sweep = async || {
            let (mut expired, mut next) = (0, Some(ExpiredRow::default()));
            while let Some(from) = next {
                let swept = partition
                    .ttl()
                    .sweep(tenure(partition), &from, (now + HOUR_NS) / 1_000_000, 2)
                    .await
                    .unwrap();
                (expired, next) = (expired + swept.expired, swept.next);
            }
            expired
        };
        for sort in 1..=5 {
            merge(partition, sort, 1, Some(&item_of(&[("until", number(now / 1_000_000_000 - sort))])))
                .await
                .unwrap();
        }
        let mut early = 0;
        for _ in 0..2 {
            // The second one is new only if the sweep has removed the token.
            prepare(partition, 9, Change::Delete, true).await.unwrap();
            early += sweep().await;
        }
        raise_floor(partition, now).await;
        assert_eq!(early + sweep().await, 5);
        assert_eq!(outgoing(partition).await.iter().filter(|row| row.item.is_none()).count(), 7);
        early == 0
    });
}
