//! Errors as REST gives them (RFC 9457), and as people read them.

export interface Problem {
  status: number;
  title: string;
  detail?: string;
  code?: string;
  changed?: "none" | "partial" | "unknown";
  request_id?: string;
}

export class ApiError extends Error {
  constructor(readonly problem: Problem) {
    super(problem.detail || problem.title);
  }
}

export function inWords(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

export function statusOf(error: unknown): number {
  return error instanceof ApiError ? error.problem.status : 0;
}
