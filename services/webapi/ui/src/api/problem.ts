//! Errors as REST gives them (RFC 9457), and as people read them.

import type { Problem } from "./schema";

/** Errors of proxies and of the page itself have only a status and a title. */
export type PartialProblem = Pick<Problem, "status" | "title"> & Partial<Problem>;

export class ApiError extends Error {
  constructor(readonly problem: PartialProblem) {
    super(problem.detail || problem.title);
  }
}

export function inWords(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

export function statusOf(error: unknown): number {
  return error instanceof ApiError ? error.problem.status : 0;
}
