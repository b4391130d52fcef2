// Folds problems below the failed machine that causes them. The CLI has the same rule, in `floe_model::problem::by_cause`.

import type { Problem } from "../api/types";

const MACHINE_FAILURES = ["node-down", "disk-failing"];

export interface Failure {
  cause: Problem;
  effects: Problem[];
}

/** The effects of a failed machine are the problems that name it, and the other problems of their jobs. */
export function byCause(problems: Problem[]): { failures: Failure[]; rest: Problem[] } {
  const isFailure = (problem: Problem): boolean => MACHINE_FAILURES.includes(problem.Kind);
  const job = (problem: Problem): string => `${problem.Namespace}/${problem.JobID}`;
  let rest = problems.filter((problem) => !isFailure(problem));
  const failures = problems.filter(isFailure).map((cause) => {
    const namesIt = (problem: Problem): boolean => cause.NodeName !== "" && problem.NodeName === cause.NodeName;
    const jobs = new Set(problems.filter((problem) => namesIt(problem) && problem.JobID).map(job));
    const isEffect = (problem: Problem): boolean => namesIt(problem) || (problem.NodeName === "" && jobs.has(job(problem)));
    const effects = rest.filter(isEffect);
    rest = rest.filter((problem) => !isEffect(problem));
    return { cause, effects };
  });
  return { failures, rest };
}
