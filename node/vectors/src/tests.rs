//! Recall and scores, against exact search.

use super::*;
use std::rc::Rc;

const METRICS: [Metric; 3] = [Metric::Cosine, Metric::Euclidean, Metric::DotProduct];

/// A fixed pseudorandom number between -1 and 1.
fn noise(row: usize, column: usize) -> f32 {
    let mix = |x: u64| (x ^ x >> 31).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    (mix(mix(mix((row << 20 | column) as u64 + 1))) >> 40) as f32 / (1 << 23) as f32 - 1.0
}

fn blocks(metric: Metric, rows: &[Vec<f32>]) -> Vec<Rc<Block>> {
    let mut blocks: Vec<Block> = Vec::new();
    for (id, row) in rows.iter().enumerate() {
        if id % 500 == 0 {
            blocks.push(Block::new(Centre::of(
                metric,
                row.len(),
                &rows[id..rows.len().min(id + 64)],
                blocks.last().map(Block::centre),
            )));
        }
        blocks[id / 500].put(&id.to_be_bytes(), row, &[]);
    }
    blocks.into_iter().map(Rc::new).collect()
}

/// Returns the hits, and the number of rows read.
fn run(mut search: Search, blocks: &[Rc<Block>], rows: &[Vec<f32>]) -> (Vec<Hit>, usize) {
    for block in blocks {
        for found in search.scan(block, 0..block.row_count()) {
            search.propose(block, found, true);
        }
    }
    let mut reads = 0;
    while let Some(key) = search.next_candidate() {
        search.rank(&key, &rows[usize::from_be_bytes(key[..].try_into().unwrap())]);
        reads += 1;
    }
    (search.into_hits(), reads)
}

fn exact(mut search: Search, rows: &[Vec<f32>]) -> Vec<Hit> {
    let key = Rc::default();
    for row in rows {
        search.rank(&key, row);
    }
    search.into_hits()
}

#[test]
fn scores_follow_their_definitions() {
    let scores = |row| {
        METRICS.map(|metric| exact(Search::new(metric, &[3.0, 4.0], 1), &[Vec::from_iter(row)])[0].score)
    };
    assert_eq!(scores([3.0, 4.0]), [0.0, 0.0, 25.0]);
    assert_eq!(scores([-6.0, -8.0]), [2.0, 15.0, -50.0]);
    assert_eq!(scores([0.0, 0.0]), [1.0, 5.0, 0.0]);
    assert!(scores([f32::MAX, f32::MIN]).iter().all(|score| score.is_finite()));
}

#[test]
fn codes_find_the_nearest_rows_of_awkward_data() {
    type Component = fn(usize, usize) -> f32;
    // The third field is the most rows that a search for ten may read on average, of 2,000.
    let cases: [(&str, usize, usize, Component); 10] = [
        ("uniform", 100, 600, noise),
        ("far from the origin", 130, 600, |row, at| 1000.0 + noise(row, at)),
        ("tight clusters", 64, 150, |row, at| noise(row % 20, at + 64) + noise(row, at) / 1000.0),
        ("unequal lengths", 48, 800, |row, at| noise(row, at) * (4.0 * noise(row, 99)).exp()),
        ("sparse", 200, 100, |row, at| (noise(row, at) - 0.95).max(0.0)),
        ("a line", 1, 2000, noise),
        ("a plane", 2, 100, noise),
        ("identical", 8, 2000, |_, at| at as f32),
        ("huge", 8, 2000, |row, at| noise(row, at) * 3e38),
        ("tiny", 8, 2000, |row, at| noise(row, at) * 1e-30),
    ];
    for (name, dimensions, reads_max, component) in cases {
        let all: Vec<_> =
            (0..2040).map(|row| Vec::from_iter((0..dimensions).map(|at| component(row, at)))).collect();
        let (queries, rows) = all.split_at(40);
        for metric in METRICS {
            let blocks = blocks(metric, rows);
            for top_k in [1, 10, 100] {
                let mut found = 0;
                let mut reads = 0;
                for query in queries {
                    let expected = exact(Search::new(metric, query, top_k), rows);
                    let (hits, read) = run(Search::new(metric, query, top_k), &blocks, rows);
                    found +=
                        hits.iter().filter(|hit| expected.iter().any(|one| one.score == hit.score)).count();
                    reads += read;
                }
                let recall = found as f64 / (queries.len() * top_k) as f64;
                let reads = reads / queries.len();
                let is_cheap = top_k > 10 || reads <= reads_max;
                assert!(
                    recall >= 0.95 && is_cheap,
                    "{name}, {metric:?}, {top_k}: {recall} with {reads} reads"
                );
            }
        }
    }
}

#[test]
fn a_scan_sees_only_the_live_rows_of_its_range() {
    let rows: Vec<_> = (0..5).map(|row| Vec::from_iter((0..4096).map(|at| noise(row, at)))).collect();
    let mut block = Rc::unwrap_or_clone(blocks(Metric::Cosine, &rows).remove(0));
    block.remove(&3usize.to_be_bytes());
    block.put(&1usize.to_be_bytes(), &rows[3], b"new");
    let scan = |ranks| Search::new(Metric::Cosine, &rows[3], 1).scan(&block, ranks);
    assert!(matches!(scan(0..4)[..], [(0, _), (2, _), (4, _), (5, _)]));
    assert!(matches!(scan(1..3)[..], [(2, ..0.0), (5, 0.99..1.01)]));
    assert_eq!(block.row(5).1, b"new");
}
