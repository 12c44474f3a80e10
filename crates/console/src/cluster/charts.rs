//! The charts of the last hour, as SVG. `charts.js` shows the values under the pointer.

use super::history::{POINTS, Point, Series};
use crate::format;
use crate::language::Language;
use maud::{Markup, html};
use std::fmt::Write;

/// The height of a plot, in SVG units. A point is one unit wide.
const HEIGHT: f64 = 100.0;

/// One chart. Its first line gives the headline figure, and the second line's figure stands beside that.
struct Chart {
    id: &'static str,
    title: &'static str,
    lines: Vec<Line>,
    unit: Unit,
}

struct Line {
    label: &'static str,
    style: Style,
    value: fn(&Point) -> Option<f64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Area,
    Tail,
    Errors,
    Bars,
    /// A line of another magnitude, which is shown as a number and isn't plotted.
    Figure,
}

#[derive(Clone, Copy)]
enum Unit {
    Count,
    Micros,
    Bytes,
}

impl Unit {
    fn show(self, value: Option<f64>) -> String {
        value.map_or("–".into(), |value| match self {
            Self::Count => format::compact(value),
            Self::Micros => format::micros(value.round() as u64),
            Self::Bytes => format::bytes(value as u64),
        })
    }

    /// The top of the axis: a round number somewhat above `highest`.
    fn ceiling(self, highest: f64) -> f64 {
        let highest = (highest * 1.05).max(1.0);
        if let Self::Bytes = self {
            return highest.log2().ceil().exp2();
        }
        let power = 10f64.powf(highest.log10().floor());
        [1.0, 2.0, 3.0, 5.0]
            .into_iter()
            .map(|factor| factor * power)
            .find(|top| *top >= highest)
            .unwrap_or(10.0 * power)
    }
}

fn charts(language: Language) -> [Chart; 6] {
    let line = |label, style, value| Line { label, style, value };
    let chart =
        |id, english, chinese, unit, lines| Chart { id, title: language.pick(english, chinese), lines, unit };
    [
        chart(
            "commands",
            "Commands per second",
            "每秒命令数",
            Unit::Count,
            vec![
                line("", Style::Area, |point| Some(point.commands as f64 / point.seconds)),
                line(language.pick("errors", "错误"), Style::Errors, |point| {
                    Some(point.errors as f64 / point.seconds)
                }),
            ],
        ),
        chart(
            "latency",
            "Command latency",
            "命令延迟",
            Unit::Micros,
            vec![
                line("p50", Style::Area, |point| point.latency.quantile(0.5)),
                line("p99", Style::Tail, |point| point.latency.quantile(0.99)),
            ],
        ),
        chart(
            "fsync",
            "Fsync latency",
            "fsync 延迟",
            Unit::Micros,
            vec![
                line("p50", Style::Area, |point| point.fsync.quantile(0.5)),
                line("p99", Style::Tail, |point| point.fsync.quantile(0.99)),
            ],
        ),
        chart(
            "memory",
            "Memory, largest node",
            "内存（最大节点）",
            Unit::Bytes,
            vec![line("", Style::Area, |point| Some(point.memory_bytes as f64))],
        ),
        chart(
            "disk",
            "Disk, largest WAL",
            "磁盘（最大的 WAL）",
            Unit::Bytes,
            vec![
                line("", Style::Area, |point| Some(point.log_bytes as f64)),
                line(language.pick("free", "剩余"), Style::Figure, |point| {
                    Some(point.disk_free_bytes? as f64)
                }),
            ],
        ),
        chart(
            "elections",
            "Elections",
            "选举",
            Unit::Count,
            vec![line("", Style::Bars, |point| Some(point.elections as f64))],
        ),
    ]
}

pub(super) fn render(language: Language, series: &Series) -> Markup {
    html! { div #charts .charts { @for chart in charts(language) { (draw(language, series, &chart)) } } }
}

/// The labels under a chart.
pub(super) fn time_axis(language: Language, series: &Series) -> Markup {
    let span = format::duration(language, series.step_ms * POINTS as u64);
    html! { div.axis { span { (tr!(language, "{span} ago", "{span}前")) } span { (language.pick("now", "现在")) } } }
}

fn draw(language: Language, series: &Series, chart: &Chart) -> Markup {
    let values =
        |line: &Line| series.points.iter().map(|point| (line.value)(point.as_ref()?)).collect::<Vec<_>>();
    let plotted = || chart.lines.iter().filter(|line| line.style != Style::Figure);
    let top = chart.unit.ceiling(plotted().flat_map(values).flatten().fold(0.0, f64::max));
    let headline = |line: &Line| match line.style {
        Style::Bars => values(line).into_iter().flatten().reduce(|sum, count| sum + count),
        _ => values(line).into_iter().flatten().next_back(),
    };
    html! {
        figure.card.chart id={ "chart-" (chart.id) } tabindex="0" data-end=(series.end_ms) data-step=(series.step_ms) {
            figcaption { h2 { (chart.title) } span.moment data-keep {} }
            div.readout {
                @for line in &chart.lines {
                    span class=(style_class(line.style)) {
                        b data-latest=(chart.unit.show(headline(line)))
                            data-values=(values(line).into_iter().map(|value| chart.unit.show(value)).collect::<Vec<_>>().join("|")) {
                            (chart.unit.show(headline(line)))
                        }
                        " " (line.label)
                    }
                }
            }
            div.plot {
                @if series.points.is_empty() {
                    p.waiting { (language.pick("Waiting for the first sample…", "正在等待第一次采样……")) }
                } @else {
                    span.top { (chart.unit.show(Some(top))) }
                    svg viewBox={ "0 0 " (POINTS) " " (HEIGHT) } preserveAspectRatio="none" aria-hidden="true" {
                        @for line in plotted().rev() { (plot(line.style, &values(line), top)) }
                        g.cursor data-keep {}
                    }
                }
            }
            @if !series.points.is_empty() { (time_axis(language, series)) }
        }
    }
}

fn style_class(style: Style) -> &'static str {
    match style {
        Style::Area => "area",
        Style::Tail => "tail",
        Style::Errors => "errors",
        Style::Bars => "bars",
        Style::Figure => "figure",
    }
}

/// Draws one line of a chart, with gaps where nothing was measured.
fn plot(style: Style, values: &[Option<f64>], top: f64) -> Markup {
    let points =
        values.iter().enumerate().map(|(x, value)| value.map(|value| (x, HEIGHT * (1.0 - value / top))));
    let points: Vec<_> =
        points.map(|point| point.filter(|(_, y)| style != Style::Errors || *y < HEIGHT)).collect();
    let (mut stroke, mut fill) = (String::new(), String::new());
    for run in points.split(Option::is_none).map(|run| run.iter().flatten().collect::<Vec<_>>()) {
        let (Some((first_x, first_y)), Some((last_x, _))) = (run.first(), run.last()) else { continue };
        if style == Style::Bars {
            let bars = run.iter().filter(|(_, y)| *y < HEIGHT);
            bars.for_each(|(x, y)| _ = write!(fill, "M{x}.1 {HEIGHT}V{y:.0}h.8V{HEIGHT}z"));
            continue;
        }
        let mut line = format!("M{first_x} {first_y:.1}");
        run.iter().for_each(|(x, y)| _ = write!(line, "L{x}.5 {y:.1}"));
        line += &format!("H{}", last_x + 1);
        if style == Style::Area {
            _ = write!(fill, "{line}V{HEIGHT}H{first_x}z");
        }
        stroke += &line;
    }
    html! {
        g class=(style_class(style)) {
            @if !fill.is_empty() { path.fill d=(fill) {} }
            @if !stroke.is_empty() { path.stroke d=(stroke) {} }
        }
    }
}
