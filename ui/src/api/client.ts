// Typed requests to the HTTP API.

import { Store } from "../state/store";
import type { paths } from "./schema";

export class ApiError extends Error {
  /** `status` is 0 if no response arrived. */
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

export const TOKEN_KEY = "floe.token";
export const token = new Store(localStorage.getItem(TOKEN_KEY) ?? "");
/** Why the servers stopped accepting the token, once they do. */
export const tokenRejection = new Store("");
/** Without a leader, reads fall back to the server's own copy of the state. */
export const hasLeader = new Store(true);

/** The region in the URL, or empty for the agent's own. Selecting another loads the page again, which drops all state. */
export const region = new URLSearchParams(location.search).get("region") ?? "";
/** The parameters of a request that is for the agent itself. */
export const NO_REGION: object = { region: undefined };

const TIMEOUT_MS = 30_000;

type Method = "get" | "put" | "delete";
type Parameters = Record<string, string | number | boolean | undefined>;
type PathsWith<M extends Method> = { [P in keyof paths]: paths[P][M] extends { responses: unknown } ? P : never }[keyof paths];
type Json<T> = T extends { content: { "application/json": infer Body } } ? Body : undefined;
type Result<Op> = Op extends { responses: { 200: infer Success } } ? Json<Success> : undefined;
type Arguments<Op> = Op extends { parameters: { path?: infer Path; query?: infer Query } }
  ? ([NonNullable<Path>] extends [never] ? unknown : Path) & ([NonNullable<Query>] extends [never] ? unknown : Query)
  : never;
/** The server fills in omitted fields. */
type Sparse<T> = T extends unknown[] ? T : T extends object ? { [K in keyof T]?: Sparse<T[K]> } : T;
type Body<Op> = Op extends { requestBody?: infer Request } ? Sparse<Json<NonNullable<Request>>> : never;

/** Fills the `{name}` parts of a route, and puts the other parameters into the query. */
export function url(route: string, parameters: Parameters): string {
  const rest: Parameters = { region: region || undefined, ...parameters };
  const path = route.replace(/\{(\w+)\}/g, (_, name: string) => {
    const value = String(rest[name]);
    rest[name] = undefined;
    // Browsers resolve these segments, also when they are escaped, and the request would reach another route.
    if (value === "." || value === "..") throw new ApiError(400, `A browser cannot address the name "${value}". Use the CLI.`);
    return encodeURIComponent(value);
  });
  const query = Object.entries(rest).flatMap(([name, value]) => (value === undefined ? [] : `${name}=${encodeURIComponent(value)}`));
  return query.length ? `${path}?${query.join("&")}` : path;
}

/** Sends a request, and returns the response if it succeeded. */
export async function send(target: string, init: RequestInit = {}, secret: string = token.value): Promise<Response> {
  let response: Response;
  try {
    const headers: Record<string, string> = secret ? { "X-Nomad-Token": secret } : {};
    response = await fetch(target, { signal: AbortSignal.timeout(TIMEOUT_MS), cache: "no-store", headers, ...init });
  } catch {
    const doubt = init.method && init.method !== "GET" ? " The request may still have been applied." : "";
    throw new ApiError(0, `The agent did not respond.${doubt}`);
  }
  if (response.ok) return response;
  const message = (await response.text().catch(() => "")).trim() || `HTTP status ${response.status}`;
  const error = new ApiError(response.status, message);
  // Another region's refusal does not end the session, which belongs to the agent's region.
  if (secret && secret === token.value && isTokenRejection(error) && !/[?&]region=/.test(target)) tokenRejection.set(message);
  throw error;
}

function isTokenRejection({ status, message }: ApiError): boolean {
  return status === 403 && /^ACL token (expired|not found)/.test(message);
}

async function call<T>(method: string, route: string, parameters: unknown, body?: unknown): Promise<T> {
  const stale = method === "GET" && !hasLeader.value ? true : undefined;
  const target = url(route, { stale, ...(parameters as Parameters) });
  const text = await (await send(target, { method, body: body === undefined ? undefined : JSON.stringify(body) })).text();
  return (text ? JSON.parse(text) : undefined) as T;
}

export function get<P extends PathsWith<"get">>(route: P, parameters: Arguments<paths[P]["get"]>): Promise<Result<paths[P]["get"]>> {
  return call("GET", route, parameters);
}

export function put<P extends PathsWith<"put">>(
  route: P,
  parameters: Arguments<paths[P]["put"]>,
  body?: Body<paths[P]["put"]>,
): Promise<Result<paths[P]["put"]>> {
  return call("PUT", route, parameters, body);
}

export function remove<P extends PathsWith<"delete">>(route: P, parameters: Arguments<paths[P]["delete"]>): Promise<unknown> {
  return call("DELETE", route, parameters);
}

/** Yields the text of a response as it arrives. */
export async function* chunks(response: Response): AsyncGenerator<string> {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) yield chunk.value;
}

export function asApiError(error: unknown): ApiError {
  return error instanceof ApiError ? error : new ApiError(0, error instanceof Error ? error.message : String(error));
}

/** For `catch`: turns the given statuses into `undefined`. */
export function ignore(...statuses: number[]): (error: unknown) => undefined {
  return (error) => {
    if (error instanceof ApiError && statuses.includes(error.status)) return undefined;
    throw error;
  };
}
