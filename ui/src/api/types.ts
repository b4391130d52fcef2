// Short names for the types that `npm run types` generates from the OpenAPI document.

import type { components } from "./schema";

export type Schemas = components["schemas"];
export type Allocation = Schemas["Allocation"];
export type AllocStub = Schemas["AllocationListStub"];
export type Deployment = Schemas["Deployment"];
export type Evaluation = Schemas["Evaluation"];
export type Figures = Schemas["Figures"];
export type History = Schemas["History"];
export type Job = Schemas["Job"];
export type JobOverview = Schemas["JobOverview"];
export type Node = Schemas["Node"];
export type NodeStub = Schemas["NodeListStub"];
export type Problem = Schemas["Problem"];
export type Series = Schemas["Series"];
export type StreamEvent = Schemas["Event"];
export type TaskState = Schemas["TaskState"];
export type JobKey = Pick<Job, "ID" | "Namespace">;
