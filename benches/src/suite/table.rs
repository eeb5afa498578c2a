//! The suite's results as a Markdown table.

use super::cases::Case;
use crate::report::median;

/// The name of a server, and its figure in each round.
pub(super) type Series<'a> = (&'a str, Vec<f64>);

pub(super) struct Table {
    text: String,
    has_older: bool,
}

/// A column of a table whose rows are variants of one case.
pub(super) struct Column {
    pub(super) heading: String,
    /// A cell for each variant, and one for their geometric mean.
    pub(super) cells: Vec<String>,
}

impl Table {
    pub(super) fn new(has_older: bool) -> Table {
        let (heading, rule) = if has_older { (" ÷ older build |", " ---: |") } else { ("", "") };
        let text = format!(
            "| Case | Unit | Evenkeel | Baseline | ÷ baseline |{heading}\n\
             | --- | --- | ---: | --- | ---: |{rule}\n"
        );
        Table { text, has_older }
    }

    /// Adds a row that compares `own` with the best of the baselines.
    pub(super) fn add(
        &mut self,
        case: &Case,
        own: &[f64],
        baselines: &[Series<'_>],
        older: Option<&[f64]>,
    ) {
        let middle = |figures: &[f64]| median(figures.iter().copied());
        let cost = |(_, figures): &Series<'_>| case.measure.cost(middle(figures));
        let best = baselines.iter().min_by(|one, other| cost(one).total_cmp(&cost(other)));
        let mut cells = vec![
            case.title.to_owned(),
            case.measure.unit().to_owned(),
            rounded(middle(own)),
            best.map_or("Not installed".to_owned(), |(name, it)| {
                format!("{name}: {}", rounded(middle(it)))
            }),
            ratio(own, best.map(|(_, figures)| &figures[..])),
        ];
        cells.extend(self.has_older.then(|| ratio(own, older)));
        self.text += &format!("| {} |\n", cells.join(" | "));
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }
}

/// Formats a Markdown table whose first column has this heading and the titles of the variants.
pub(super) fn of_columns(heading: &str, titles: &[&str], columns: &[Column]) -> String {
    let headings: Vec<&str> = columns.iter().map(|column| column.heading.as_str()).collect();
    let mut text = format!("| {heading} | {} |\n", headings.join(" | "));
    text += &format!("| --- |{}\n", " ---: |".repeat(columns.len()));
    for (row, title) in titles.iter().chain(&["Geometric mean"]).enumerate() {
        let cells: Vec<&str> = columns.iter().map(|column| column.cells[row].as_str()).collect();
        text += &format!("| {title} | {} |\n", cells.join(" | "));
    }
    text
}

pub(super) fn geometric_mean(figures: impl ExactSizeIterator<Item = f64>) -> f64 {
    let count = figures.len() as f64;
    (figures.map(f64::ln).sum::<f64>() / count).exp()
}

/// Formats the median and the range of the ratios of the rounds.
pub(super) fn ratio(own: &[f64], other: Option<&[f64]>) -> String {
    let ratios = own.iter().zip(other.unwrap_or_default()).map(|(own, other)| own / other);
    let mut ratios: Vec<f64> = ratios.filter(|ratio| ratio.is_finite()).collect();
    ratios.sort_by(f64::total_cmp);
    let Some((min, max)) = ratios.first().zip(ratios.last()) else { return "–".to_owned() };
    format!("{} ({}–{})", rounded(ratios[ratios.len() / 2]), rounded(*min), rounded(*max))
}

pub(super) fn rounded(figure: f64) -> String {
    let decimals = usize::from(figure < 100.0) + usize::from(figure < 10.0);
    format!("{figure:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::super::cases::ALL;
    use super::*;

    #[test]
    fn a_row_has_the_better_baseline_and_the_ratios_of_single_rounds() {
        let row = |name: &str, baselines: &[Series<'_>]| {
            let mut table = Table::new(true);
            let case = ALL.iter().find(|case| case.name == name).unwrap();
            table.add(case, &[10.0, 20.0, 60.0], baselines, None);
            table.text().lines().last().unwrap().splitn(4, '|').last().unwrap().to_owned()
        };
        let both = [("low", vec![5.0, 20.0, 6.0]), ("high", vec![100.0; 3])];
        assert_eq!(row("memory-set", &both), " 20.0 | low: 6.00 | 2.00 (1.00–10.0) | – |");
        assert_eq!(row("durable", &both), " 20.0 | high: 100 | 0.20 (0.10–0.60) | – |");
        assert_eq!(row("durable", &[]), " 20.0 | Not installed | – | – |");
    }
}
