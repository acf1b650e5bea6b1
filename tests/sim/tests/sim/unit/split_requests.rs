//! Tests of `split_requests`.

use evenkeel_sim::Shape;
use evenkeel_sim::routes::Part;
use evenkeel_sim::split_requests::middle;

#[test]
fn a_partition_is_split_in_the_middle_of_its_keys_until_each_has_its_own() {
    let shape = Shape {
        nodes: 3,
        cores: 1,
        partitions: 3,
        keys: 6,
        segments: (0, 0),
        cache_bytes: 0,
        padding_bytes: 0,
        items: None,
        is_encrypted: false,
        hides_pauses: false,
        round_trips_ms: None,
        link_bytes_per_second: None,
        region: None,
        throttle: evenkeel_sim::cluster::Throttle::None,
    };
    let part = |from: usize, to: usize| Part {
        lower: shape.encoded(from),
        upper: Some(shape.encoded(to)),
        ..Part::default()
    };
    let first = Part { lower: Vec::new(), ..part(0, 6) };
    assert_eq!(middle(&shape, &first), Some(3));
    assert_eq!(middle(&shape, &part(3, 6)), Some(5));
    assert_eq!(middle(&shape, &part(3, 5)), Some(4));
    assert_eq!(middle(&shape, &part(3, 4)), None);
}
