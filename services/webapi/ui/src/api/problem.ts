//! Errors as REST gives them (RFC 9457), and as people read them.

import type { ErrorBody } from "./schema";

/** Errors of proxies and of the page itself have only a status and a title. */
export type PartialErrorBody = Pick<ErrorBody, "status" | "title"> & Partial<ErrorBody>;

export class ApiError extends Error {
  constructor(readonly problem: PartialErrorBody) {
    super(problem.detail || problem.title);
  }
}

export function inWords(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

export function statusOf(error: unknown): number {
  return error instanceof ApiError ? error.problem.status : 0;
}

/** Whether a change was saved, although some nodes could not apply it. */
export const isSavedAnyway = (error: unknown): boolean =>
  error instanceof ApiError && error.problem.changed === "partial" && error.problem.code === "FailedPrecondition";
