//! Asks the server what a request would do, and why it would be refused.

import { useDebouncedValue } from "@mantine/hooks";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { queryClient, send } from "../api/client";
import { ApiError, inWords, statusOf } from "../api/problem";
import { type ApiRequest, withQuery } from "../api/request";
import type { Plan } from "../api/schema";
import { upper } from "../lib/format";
import type { FieldError } from "./context";

/** The pause after a change before the plan is requested. */
const PAUSE_MS = 300;

export interface Verdict {
  plan?: Plan;
  /** Those of the plan, also if it has obstacles. */
  details?: Plan["details"];
  errors: FieldError[];
  /** Why the server could not make a plan. */
  unavailable?: string;
  /** It belongs to an earlier request. */
  isOutdated?: boolean;
}

/** A message can begin with the name of a field, which keeps its spelling. */
const sentence = (message: string): string => (/^\S+:/.test(message) ? message : upper(message));

/** The obstacles in an error, or else the error itself. */
export function errorsOf(error: unknown): FieldError[] {
  const problem = error instanceof ApiError ? error.problem : undefined;
  const obstacles = problem?.plan?.obstacles ?? [];
  const all = obstacles.length
    ? obstacles
    : [{ message: inWords(error), field: problem?.field, remedies: problem?.remedies }];
  return all.map((one) => ({ ...one, message: sentence(one.message.replace(/^the body: /, "")) }));
}

async function judge(request: ApiRequest): Promise<Verdict> {
  try {
    const plan = (await send({ ...request, path: withQuery(request.path, "plan=true") })) as Plan;
    return { plan, details: plan.details, errors: [] };
  } catch (error) {
    const isRefused = statusOf(error) >= 400 && statusOf(error) < 500 && statusOf(error) !== 429;
    const details = error instanceof ApiError ? error.problem.plan?.details : undefined;
    return isRefused ? { errors: errorsOf(error), details } : { errors: [], unavailable: inWords(error) };
  }
}

/** Requests the plans again, after an obstacle was removed. */
export const planAgain = (): void => void queryClient.invalidateQueries({ queryKey: ["plan"] });

/** Returns the verdict on the newest request that was answered. A late response to an older one is dropped. */
export function usePlan(request: ApiRequest | undefined): Verdict | undefined {
  const text = request && JSON.stringify({ method: request.method, path: request.path, body: request.body });
  const [settled] = useDebouncedValue(text, PAUSE_MS);
  const { data, isPlaceholderData } = useQuery({
    queryKey: ["plan", settled],
    queryFn: () => judge(JSON.parse(settled ?? "")),
    enabled: !!settled,
    placeholderData: settled ? keepPreviousData : undefined,
    // The key can contain secrets.
    gcTime: 0,
  });
  return request && data && { ...data, isOutdated: isPlaceholderData || text !== settled };
}
