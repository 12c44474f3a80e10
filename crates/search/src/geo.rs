//! Points on the earth, and circles around them.

use crate::args::number;
use crate::error::{Result, rejected, shown};

/// The radius of the earth that Redis uses.
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;

/// A position in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Point {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

/// The points within a distance of a center.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Circle {
    center: Point,
    radius_m: f64,
}

impl Point {
    pub(crate) fn new(longitude: f64, latitude: f64) -> Option<Self> {
        (longitude.abs() <= 180.0 && latitude.abs() <= 90.0).then_some(Self { longitude, latitude })
    }

    /// Parses `longitude,latitude`.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let (longitude, latitude) = text.split_at(text.iter().position(|byte| b", ".contains(byte))?);
        Self::new(number(longitude)?, number(latitude[1..].trim_ascii())?)
    }

    /// The great-circle distance, by the haversine formula.
    pub(crate) fn distance_m(self, other: Self) -> f64 {
        let haversine = |degrees: f64| libm::sin(degrees.to_radians() / 2.0).powi(2);
        let scale = libm::cos(self.latitude.to_radians()) * libm::cos(other.latitude.to_radians());
        let sum =
            haversine(self.latitude - other.latitude) + scale * haversine(self.longitude - other.longitude);
        2.0 * EARTH_RADIUS_M * libm::asin(sum.sqrt().min(1.0))
    }
}

impl Circle {
    /// Parses a longitude, a latitude, a radius and its unit.
    pub(crate) fn parse([longitude, latitude, radius, unit]: [&[u8]; 4]) -> Result<Self> {
        let center = number(longitude).zip(number(latitude)).and_then(|(x, y)| Point::new(x, y));
        let center = center.ok_or_else(|| rejected("Invalid GeoFilter lat/lon"))?;
        let radius =
            number(radius).filter(|it| *it > 0.0).ok_or_else(|| rejected("Invalid GeoFilter radius"))?;
        let meters = match &unit.to_ascii_lowercase()[..] {
            b"m" => 1.0,
            b"km" => 1000.0,
            b"mi" => 1609.34,
            b"ft" => 0.3048,
            _ => {
                return Err(rejected(format_args!(
                    "Invalid GeoFilter unit '{}': use m, km, mi or ft",
                    shown(unit)
                )));
            }
        };
        Ok(Self { center, radius_m: radius * meters })
    }

    pub(crate) fn contains(self, point: Point) -> bool {
        self.center.distance_m(point) <= self.radius_m
    }

    /// The lowest and the highest latitude that the circle reaches, with a margin for rounding.
    pub(crate) fn latitudes(self) -> (f64, f64) {
        let reach = (self.radius_m / EARTH_RADIUS_M).to_degrees() + 1e-9;
        (self.center.latitude - reach, self.center.latitude + reach)
    }
}
