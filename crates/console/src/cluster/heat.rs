//! The heat map of traffic, by time and slot range.

use super::charts::time_axis;
use super::history::{POINTS, Series};
use crate::format;
use crate::language::Language;
use crate::layout;
use maud::{Markup, html};
use status::gather::SLOT_RANGES;
use std::fmt::Write;

const SLOTS: usize = 16_384;
/// The number of shades.
const LEVELS: usize = 8;
/// The last shade needs at least this many times the mean traffic, so that even traffic doesn't look hot.
const HOT_FACTOR: f64 = 8.0;

pub(super) fn render(language: Language, series: &Series) -> Markup {
    let title = language.pick("Traffic by slot range", "各槽位区间的流量");
    let points = series.points.iter().enumerate().filter_map(|(x, point)| Some((x, point.as_ref()?)));
    let cells: Vec<(usize, usize, f64)> = points
        .flat_map(|(x, point)| {
            point.slots.iter().enumerate().map(move |(y, count)| (x, y, *count as f64 / point.seconds))
        })
        .filter(|(.., rate)| *rate > 0.0)
        .collect();
    let Some((_, hottest, highest)) = cells.iter().copied().max_by(|a, b| a.2.total_cmp(&b.2)) else {
        let hint = language.pick(
            "When clients read and write keys, hot ranges show here as bright bands.",
            "客户端读写键之后，热点区间会在这里显示为醒目的色带。",
        );
        return layout::card(
            "heat",
            title,
            html! {},
            layout::empty(language.pick("No traffic yet", "暂无流量"), hint),
        );
    };
    let mean = cells.iter().map(|(.., rate)| rate).sum::<f64>() / cells.len() as f64;
    let top = highest.max(HOT_FACTOR * mean);
    let mut paths = vec![String::new(); LEVELS];
    for (x, y, rate) in cells {
        // On a linear scale one hot key would hide all other traffic.
        let level = ((rate / top).sqrt() * LEVELS as f64) as usize;
        _ = write!(paths[level.min(LEVELS - 1)], "M{x} {y}h1");
    }
    let (first, last) = (hottest * SLOTS / SLOT_RANGES, (hottest + 1) * SLOTS / SLOT_RANGES - 1);
    let rate = format::compact(highest);
    let summary = tr!(
        language,
        "Peak: {rate} keys a second in slots {first}–{last}",
        "峰值：槽位 {first}–{last}，每秒 {rate} 个键"
    );
    let aside = html! { (summary) span.ramp { @for level in 0..LEVELS { i class={ "level-" (level) } {} } } };
    let body = html! {
        div.heat {
            div.slots aria-hidden="true" { @for quarter in 0..4 { span { (quarter * SLOTS / 4) } } }
            svg viewBox={ "0 -0.5 " (POINTS) " " (SLOT_RANGES) } preserveAspectRatio="none" role="img" aria-label=(summary) {
                @for (level, path) in paths.iter().enumerate() { path class={ "level-" (level) } d=(path) {} }
            }
            (time_axis(language, series))
        }
    };
    layout::card("heat", title, aside, body)
}
