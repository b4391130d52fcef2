// Converts between a job and the text in the editor.

import { ApiError, put } from "../api/client";
import type { Job, Schemas } from "../api/types";

export interface Draft {
  /** HCL or JSON. */
  source: string;
  variables: string;
}

export const EXAMPLE = `job "example" {
  group "main" {
    count = 1

    task "clock" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "while true; do date; sleep 5; done"]
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
`;

const SET_BY_SERVER = [
  "Status",
  "StatusDescription",
  "Stable",
  "Version",
  "VersionTag",
  "Release",
  "SecretIndexes",
  "SubmitTime",
  "CreateIndex",
  "ModifyIndex",
  "JobModifyIndex",
];
/** In these maps an empty value differs from a missing one. */
const USER_MAPS = /^(Config|Env|Meta|CanaryMeta|Policy|Header|Args|GetterOptions|GetterHeaders)$/;

function withoutEmpty(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(withoutEmpty);
  if (typeof value !== "object" || value === null) return value;
  const entries = Object.entries(value).filter(([, field]) => !["null", '""', "[]", "{}"].includes(JSON.stringify(field)));
  return Object.fromEntries(entries.map(([name, field]) => [name, USER_MAPS.test(name) ? field : withoutEmpty(field)]));
}

/** The HCL that was submitted, or else the job as JSON. */
export function draftOf(job: Job, submission: Schemas["JobSubmission"] | undefined): Draft {
  if (submission?.Format !== "hcl2") {
    const fields = Object.entries(job).filter(([name]) => !SET_BY_SERVER.includes(name));
    return { source: JSON.stringify(withoutEmpty(Object.fromEntries(fields)), null, 2), variables: "" };
  }
  const flags = Object.entries(submission.VariableFlags ?? {});
  const literal = (value: string): string => (/^[[{]/.test(value) ? value : JSON.stringify(value).replace(/([$%])\{/g, "$1$1{"));
  const variables = [submission.Variables, ...flags.map(([name, value]) => `${name} = ${literal(value)}`)];
  return { source: submission.Source, variables: variables.filter(Boolean).join("\n") };
}

export async function parseDraft({ source, variables }: Draft): Promise<{ job: Job; format: string }> {
  if (!source.trimStart().startsWith("{")) {
    return { job: await put("/v1/jobs/parse", { namespace: "*" }, { JobHCL: source, Variables: variables }), format: "hcl2" };
  }
  let parsed: Job & { Job?: Job };
  try {
    parsed = JSON.parse(source);
  } catch (error) {
    throw new ApiError(400, `This is not valid JSON: ${(error as Error).message}. To run a Nix file, use floe job run.`);
  }
  const job = parsed.Job ?? parsed;
  if (!job.ID) throw new ApiError(400, "The job has no ID.");
  return { job, format: "json" };
}
