//! Tests of the geohash maths. The expected scores, geohashes and distances come from Redis.

use super::*;
use proptest::{collection, prelude::*};

const PALERMO: Point = Point { longitude: 13.361_389, latitude: 38.115_556 };
const CATANIA: Point = Point { longitude: 15.087_269, latitude: 37.502_669 };

#[test]
fn scores_and_geohashes_match_redis() {
    assert_eq!(PALERMO.score(), 3_479_099_956_230_698.0);
    assert_eq!(CATANIA.score(), 3_479_447_370_796_909.0);
    assert_eq!(&Point::from_score(PALERMO.score()).geohash(), b"sqc8b49rny0");
    assert_eq!(&Point::from_score(CATANIA.score()).geohash(), b"sqdtr74hyu0");
}

#[test]
fn distances_match_redis() {
    let (from, to) = (Point::from_score(PALERMO.score()), Point::from_score(CATANIA.score()));
    assert_eq!(format!("{:.4}", from.distance_m(to)), "166274.1516");
    assert_eq!(from.distance_m(from), 0.0);
}

fn points() -> impl Strategy<Value = Point> {
    (-180.0..180.0, -85.0..85.0).prop_map(|(longitude, latitude)| Point { longitude, latitude })
}

/// Includes points exactly on the map's edges.
fn points_and_edges() -> impl Strategy<Value = Point> {
    let longitudes = prop_oneof![8 => -180.0..180.0, 1 => Just(180.0), 1 => Just(-180.0)];
    let latitudes = prop_oneof![8 => -85.0..85.0, 1 => Just(LATITUDE_MAX), 1 => Just(-LATITUDE_MAX)];
    (longitudes, latitudes).prop_map(|(longitude, latitude)| Point { longitude, latitude })
}

/// From meters to more than once around the earth.
fn shapes() -> impl Strategy<Value = Shape> {
    let size = || (0.0..8.0).prop_map(|digits: f64| 10f64.powf(digits));
    prop_oneof![
        size().prop_map(|radius_m| Shape::Circle { radius_m }),
        (size(), size()).prop_map(|(width_m, height_m)| Shape::Box { width_m, height_m }),
    ]
}

proptest! {
    #[test]
    fn score_round_trips_within_a_meter(point in points()) {
        let back = Point::from_score(point.score());
        prop_assert!(point.distance_m(back) < 1.0);
        prop_assert_eq!(back.score(), point.score());
    }

    #[test]
    fn compacting_keeps_the_even_bits(number: u64) {
        prop_assert_eq!(compact_bits(number), (0..32).fold(0, |bits, at| bits | (number >> (2 * at) & 1) << at));
    }

    /// The second point is at any scale of distance from the first point, or from its antipode.
    #[test]
    fn limit_accepts_exactly_the_points_within_it(
        from in points_and_edges(), offset in points(), scale in 0..40, is_opposite: bool,
    ) {
        let (east, sign) = if is_opposite { (180.0, -1.0) } else { (0.0, 1.0) };
        let longitude = from.longitude + east + offset.longitude / 2f64.powi(scale);
        let latitude = sign * from.latitude + offset.latitude / 2f64.powi(scale);
        let to = Point {
            longitude: (longitude + 180.0).rem_euclid(360.0) - 180.0,
            latitude: latitude.clamp(-LATITUDE_MAX, LATITUDE_MAX),
        };
        let distance_m = from.distance_m(to);
        for limit_m in [distance_m, 2.0 * distance_m, f64::INFINITY] {
            prop_assert_eq!(DistanceLimit::new(limit_m).distance_m(from, to), Some(distance_m));
        }
        prop_assert_eq!(DistanceLimit::new(distance_m.next_down()).distance_m(from, to), None);
    }

    /// The scanned cells contain every point of an area, also across the poles and the date line.
    #[test]
    fn score_ranges_cover_the_area(
        center in points_and_edges(), others in collection::vec(points_and_edges(), 64), near in collection::vec((-1.0..1.0, -1.0..1.0), 64),
        shape in shapes(),
    ) {
        let area = Area { center, shape };
        let (Shape::Circle { radius_m: reach_m } | Shape::Box { width_m: reach_m, .. }) = shape;
        let near = near.into_iter().map(|(east, north): (f64, f64)| Point {
            longitude: (center.longitude + east * reach_m / 50_000.0).clamp(-180.0, 180.0),
            latitude: (center.latitude + north * reach_m / 100_000.0).clamp(-LATITUDE_MAX, LATITUDE_MAX),
        });
        for other in near.chain(others) {
            let score = other.score();
            if area.distances_m()(Point::from_score(score)).is_some() {
                prop_assert!(area.score_ranges().iter().any(|scores| scores.contains(&score)), "{other:?}");
            }
        }
    }

    #[test]
    fn score_ranges_are_disjoint(point in points(), radius_m in 0.0..30_000_000.0f64) {
        let area = Area { center: point, shape: Shape::Circle { radius_m } };
        let mut scores = area.score_ranges();
        scores.sort_by(|a, b| a.start.total_cmp(&b.start));
        prop_assert!(scores.windows(2).all(|pair| pair[0].end <= pair[1].start));
    }
}
