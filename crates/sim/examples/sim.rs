//! Runs simulation seeds. `sim SEED` prints the full trace of one seed; `sim FROM TO` runs a range.

use std::process::ExitCode;

#[allow(clippy::print_stdout)]
fn main() -> ExitCode {
    let numbers: Vec<u64> = std::env::args().skip(1).filter_map(|argument| argument.parse().ok()).collect();
    let (seeds, verbose) = match numbers.as_slice() {
        [seed] => (*seed..*seed + 1, true),
        [from, to] => (*from..*to, false),
        _ => {
            println!("usage: sim SEED | sim FROM TO");
            return ExitCode::FAILURE;
        }
    };
    let mut all_passed = true;
    for seed in seeds {
        let report = floe_sim::run(seed, verbose);
        all_passed &= report.violation.is_none();
        println!("{report}");
    }
    if all_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
