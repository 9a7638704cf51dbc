//! For a dialog whose request ends the session.

import { useEffect } from "react";
import { connection } from "../../api/connection";
import { ApiError, statusOf } from "../../api/problem";
import { ending } from "../../api/session";

type Notice = typeof ending.notice;

/** Keeps the connection until the answer has arrived. `end` closes the dialog, and shows a notice in the sign-in form. */
export function useSessionEnd(close: () => void, unknown: Notice) {
  useEffect(() => {
    connection.expectsSessionEnd = true;
    return () => {
      connection.expectsSessionEnd = false;
    };
  }, []);
  const end = (notice: Notice) => {
    ending.notice = notice;
    close();
    connection.askToSignIn("");
  };
  const failed = (error: unknown) => {
    const isRefused = error instanceof ApiError && statusOf(error) < 500;
    ending.notice = isRefused ? undefined : unknown;
    // If the session has ended without an answer, the next call shows it.
    connection.expectsSessionEnd = isRefused;
    if (statusOf(error) === 401) connection.askToSignIn();
    return false;
  };
  return { end, failed };
}
