//! Runs simulation seeds. `sim SEED` prints the full trace of one seed; `sim FROM TO` runs a range. A final `operations` selects the
//! seeds with multi-step operations.

use std::process::ExitCode;

#[allow(clippy::print_stdout)]
fn main() -> ExitCode {
    let numbers: Vec<u64> = std::env::args().skip(1).filter_map(|argument| argument.parse().ok()).collect();
    let (seeds, verbose) = match numbers.as_slice() {
        [seed] => (*seed..*seed + 1, true),
        [from, to] => (*from..*to, false),
        _ => {
            println!("usage: sim SEED [operations] | sim FROM TO [operations]");
            return ExitCode::FAILURE;
        }
    };
    let run = if std::env::args().any(|argument| argument == "operations") { floe_sim::run_operations } else { floe_sim::run };
    let mut all_passed = true;
    for seed in seeds {
        let report = run(seed, verbose);
        all_passed &= report.violation.is_none();
        println!("{report}");
    }
    if all_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
