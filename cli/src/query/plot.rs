//! Draws a matrix for a terminal: lines of Braille dots, two by four in a character, and a legend of all series.

use super::result::{Point, Series};
use super::table::{self, number};
use super::unit::Unit;

const ROWS: usize = 13;
/// The colour of each line that is drawn, and its mark where there are no colours.
const STYLES: [(u8, char); 6] = [(36, '*'), (33, '+'), (35, 'o'), (32, 'x'), (34, '#'), (31, '@')];
/// The bit of each dot in a Braille character, by column and row.
const DOTS: [[u8; 4]; 2] = [[0x01, 0x02, 0x04, 0x40], [0x08, 0x10, 0x20, 0x80]];

#[derive(Debug, Clone, Copy)]
pub(super) struct Terminal {
    pub(super) columns: usize,
    pub(super) colour: bool,
    pub(super) unit: Option<Unit>,
}

/// The least and the greatest of some numbers; NaN if there are none.
#[derive(Debug, Clone, Copy)]
struct Extent(f64, f64);

impl Extent {
    fn of(values: impl Iterator<Item = f64>) -> Self {
        values.fold(Self(f64::NAN, f64::NAN), |Self(least, most), value| {
            Self(least.min(value), most.max(value))
        })
    }

    /// Which of `count` positions a value has.
    #[expect(clippy::cast_possible_truncation, reason = "it is rounded, and at most count")]
    fn position(self, value: f64, count: usize) -> usize {
        // Halves, because the difference of two values can overflow.
        let share = (value / 2.0 - self.0 / 2.0) / (self.1 / 2.0 - self.0 / 2.0);
        (share.clamp(0.0, 1.0) * (count - 1) as f64).round() as usize
    }

    fn at(self, share: f64) -> f64 {
        self.0 * (1.0 - share) + self.1 * share
    }
}

/// The dots of each character, and the line that was drawn there last.
struct Canvas {
    cells: Vec<(u8, usize)>,
    columns: usize,
}

impl Canvas {
    /// `y` counts from the top.
    fn dot(&mut self, x: usize, y: usize, line: usize) {
        let cell = &mut self.cells[y / 4 * self.columns + x / 2];
        *cell = (cell.0 | DOTS[x % 2][y % 4], line);
    }

    fn segment(&mut self, from: (usize, usize), to: (usize, usize), line: usize) {
        let length = from.0.abs_diff(to.0).max(from.1.abs_diff(to.1)).max(1);
        for at in 0..=length {
            let between = |from: usize, to: usize| (from * (length - at) + to * at + length / 2) / length;
            self.dot(between(from.0, to.0), between(from.1, to.1), line);
        }
    }

    /// Joins the points of a series, except across a gap.
    fn line(&mut self, series: &Series, (times, values): (Extent, Extent), line: usize) {
        let mut intervals: Vec<f64> = series.values.windows(2).map(|pair| pair[1].0 - pair[0].0).collect();
        intervals.sort_by(f64::total_cmp);
        let usual = intervals.get(intervals.len().saturating_sub(1) / 2).copied().unwrap_or_default();
        let mut last: Option<(f64, (usize, usize))> = None;
        for point in series.values.iter().filter(|point| point.value().is_finite()) {
            let y = ROWS * 4 - 1 - values.position(point.value(), ROWS * 4);
            let here = (times.position(point.0, self.columns * 2), y);
            let from = last.filter(|(time, _)| point.0 - time <= usual * 1.5).map_or(here, |(_, from)| from);
            self.segment(from, here, line);
            last = Some((point.0, here));
        }
    }
}

/// Draws the series with the highest values, and lists all.
pub(super) fn render(all: &[Series], terminal: Terminal) -> String {
    let extent = |series: &Series| Extent::of(series.values.iter().map(Point::value));
    let mut ranked: Vec<(f64, &Series)> =
        all.iter().map(|series| (extent(series).1.max(f64::MIN), series)).collect();
    ranked.sort_by(|one, other| other.0.total_cmp(&one.0));
    let ranked: Vec<&Series> = ranked.into_iter().map(|(_, series)| series).collect();
    let drawn = &ranked[..ranked.len().min(STYLES.len())];

    let paint = |line: usize, dots: char| match (terminal.colour, STYLES[line]) {
        (true, (colour, _)) => format!("\x1b[{colour}m{dots}\x1b[0m"),
        (false, _) if drawn.len() == 1 => dots.to_string(),
        (false, (_, mark)) => mark.to_string(),
    };
    let mut text = chart(drawn, terminal, &paint);
    let rows = table::rows(&ranked, &["MIN", "MAX", "LAST"], |series| {
        let last = series.values.last().map_or(f64::NAN, Point::value);
        [extent(series).0, extent(series).1, last].map(|value| number(value, terminal.unit)).into()
    });
    for (at, row) in rows.lines().enumerate() {
        let mark = if (1..=drawn.len()).contains(&at) { paint(at - 1, '●') } else { " ".to_owned() };
        text += &format!("{mark} {row}\n");
    }
    if all.len() > drawn.len() {
        text +=
            &format!("Showing the {} series with the highest values, out of {}.\n", drawn.len(), all.len());
    }
    text
}

/// The lines with their axes; nothing if no value is finite.
fn chart(
    drawn: &[&Series],
    Terminal { columns, unit, .. }: Terminal,
    paint: &dyn Fn(usize, char) -> String,
) -> String {
    let points = || drawn.iter().flat_map(|series| &series.values);
    let times = Extent::of(points().map(|point| point.0));
    let values = match Extent::of(points().map(Point::value).filter(|value| value.is_finite())) {
        Extent(least, _) if least.is_nan() => return String::new(),
        Extent(least, most) if least < most => Extent(least, most),
        Extent(0.0, _) => Extent(0.0, 1.0),
        Extent(only, _) => Extent(only.min(0.0), only.max(0.0)),
    };
    let tick = |row: usize| number(values.at(1.0 - row as f64 / (ROWS - 1) as f64), unit);
    let ticks: Vec<String> =
        (0..ROWS).map(|row| if row.is_multiple_of(3) { tick(row) } else { String::new() }).collect();
    let margin = ticks.iter().map(String::len).max().unwrap_or_default();
    let columns = columns.saturating_sub(margin + 2).max(22);
    let mut canvas = Canvas { cells: vec![(0, 0); ROWS * columns], columns };
    for (line, series) in drawn.iter().enumerate().rev() {
        canvas.line(series, (times, values), line);
    }

    let character = |(dots, line): &(u8, usize)| match char::from_u32(0x2800 + u32::from(*dots)) {
        Some(braille) if *dots != 0 => paint(*line, braille),
        _ => " ".to_owned(),
    };
    let mut text = String::new();
    for (tick, cells) in ticks.iter().zip(canvas.cells.chunks(columns)) {
        let (axis, row) =
            (if tick.is_empty() { '│' } else { '┤' }, cells.iter().map(character).collect::<String>());
        text += &format!("{tick:>margin$} {axis}{}\n", row.trim_end());
    }
    let (first, last, rest) = (clock(times.0), clock(times.1) + " UTC", columns - 8);
    text + &format!("{:margin$} └{}\n{:margin$}  {first}{last:>rest$}\n\n", "", "─".repeat(columns), "")
}

fn clock(seconds: f64) -> String {
    let time =
        litek8s_promql::seconds_to_millis(seconds).and_then(|at| jiff::Timestamp::from_millisecond(at).ok());
    time.map(|time| time.strftime("%H:%M:%S").to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Terminal = Terminal { columns: 40, colour: false, unit: None };

    fn series(pod: &str, points: impl IntoIterator<Item = (u32, f64)>) -> Series {
        let values = points.into_iter().map(|(time, value)| Point(time.into(), value.to_string())).collect();
        Series { metric: [("pod".to_owned(), pod.to_owned())].into(), value: None, values }
    }

    #[test]
    fn lines_have_axes_gaps_and_a_legend() {
        let rising = series("rising", (0..=8).map(|at| (at * 60, f64::from(at))));
        let interrupted = series("interrupted", [0, 1, 2, 6, 7, 8].map(|at| (at * 60, 6.0)));
        let text = render(&[interrupted, rising], PLAIN);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines.iter().all(|line| line.chars().count() <= 40), "{text}");
        assert!(lines[0].starts_with("8 ┤   ") && lines[0].ends_with('*'), "{text}");
        assert!(lines[3].starts_with("6 ┤++++++++++      ") && lines[3].ends_with("+++"), "{text}");
        assert!(lines[12].starts_with("0 ┤*"), "{text}");
        assert!(lines[14].starts_with("   00:00:00 ") && lines[14].ends_with(" 00:08:00 UTC"), "{text}");
        let legend = [
            "  POD           MIN   MAX   LAST",
            "* rising          0     8      8",
            "+ interrupted     6     6      6",
        ];
        assert_eq!(lines[16..], legend, "{text}");
    }

    #[test]
    fn any_values_are_drawn_or_listed() {
        for values in [[0.0, 0.0], [-3.0, -3.0], [f64::MIN, f64::MAX], [5e-324, 0.0], [f64::INFINITY, 1.0]] {
            let text = render(&[series("a", (0..).zip(values))], PLAIN);
            assert!(text.chars().any(|c| ('\u{2801}'..='\u{28ff}').contains(&c)), "{text}");
        }
        assert_eq!(
            render(&[series("a", [(0, f64::NAN)])], PLAIN),
            "  POD   MIN   MAX   LAST\n● a     NaN   NaN    NaN\n"
        );
        let many: Vec<Series> = (0..8).map(|at| series("a", [(0, f64::from(at))])).collect();
        let text = render(&many, Terminal { colour: true, ..PLAIN });
        assert!(text.contains("\x1b[36m●") && text.ends_with("highest values, out of 8.\n"), "{text}");
    }
}
