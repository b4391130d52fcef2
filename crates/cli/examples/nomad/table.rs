//! Prints results as the Markdown tables of SPECIFICATION.md.

/// The labelled results of one run of a scenario.
pub(crate) type Results = Vec<(String, f64)>;

/// A result that costs more than this, relative to the other program's, is a loss and is printed in bold.
const TOLERATED_COST: f64 = 1.1;

/// `others` are the names of the programs that floe is compared with.
pub(crate) fn header(others: &[&str]) -> String {
    let columns: String = others.iter().map(|name| format!(" {name} | Ratio |")).collect();
    format!("| Measurement | floe |{columns}\n|---|---|{}", "---|---|".repeat(others.len()))
}

/// A row for each of floe's results, with the medians of all runs. Above 1×, floe is ahead.
pub(crate) fn rows(ours: &[Results], others: &[Vec<Results>]) -> Vec<String> {
    let labels = ours.first().into_iter().flatten().map(|(label, _)| label.trim());
    let row = |(position, label): (usize, &str)| {
        let own = median(ours, position)?;
        let cells: String = others.iter().map(|runs| comparison(own, median(runs, position))).collect();
        Some(format!("| {label} | {} |{cells}", figure(own)))
    };
    labels.enumerate().filter_map(row).collect()
}

/// `None` for a row that the program does not have.
fn median(runs: &[Results], position: usize) -> Option<f64> {
    let mut values: Vec<f64> = runs.iter().filter_map(|run| Some(run.get(position)?.1)).collect();
    values.sort_by(f64::total_cmp);
    let (lower, upper) = (values.get(values.len().checked_sub(1)? / 2)?, values.get(values.len() / 2)?);
    Some(f64::midpoint(*lower, *upper))
}

fn comparison(own: f64, other: Option<f64>) -> String {
    match other {
        None => " | |".to_owned(),
        // Memory can shrink, which gives no ratio.
        Some(other) if own.min(other) <= 0.0 => format!(" {} | |", figure(other)),
        Some(other) if own > other * TOLERATED_COST => format!(" {} | **{:.2}×** |", figure(other), other / own),
        Some(other) => format!(" {} | {:.2}× |", figure(other), other / own),
    }
}

/// About three significant digits.
fn figure(value: f64) -> String {
    let decimals = [100.0, 10.0, 1.0].iter().filter(|bound| value.abs() < **bound).count();
    format!("{value:.decimals$}")
}
