//! Conclusions from the caller's rights: the pages to offer, and the project of new objects. Only the server enforces rights.

import { may } from "./action";
import { connection } from "./connection";

/** A tenant has scopes in projects or on systems, but may not read the cluster. */
export const isTenant = (identity = connection.identity): boolean =>
  !!identity?.rights && !may(identity.rights.cluster, "read");

const CLUSTER_PAGES = /^\/($|nodes|sources|access)/;
export const mayOpen = (path: string, identity = connection.identity): boolean =>
  !isTenant(identity) || !CLUSTER_PAGES.test(path);

/** The caller's only writable project as the end of a name, like `.shop`. Empty for `default`, and for several projects. */
function suffix(): string {
  const projects = Object.entries(connection.identity?.rights?.projects ?? {});
  const [only, other] = projects.filter(([, scope]) => may(scope, "write")).map(([name]) => name);
  return only && !other && only !== "default" ? `.${only}` : "";
}

/** Completes the name of a new object: the API knows only full names. */
export const fullName = (name: string): string => (!name || name.endsWith(suffix()) ? name : name + suffix());
export const shortName = (name: string): string =>
  suffix() && name.endsWith(suffix()) ? name.slice(0, -suffix().length) : name;

/** Returns a name for a copy, in the project of the original: `web.shop` and `-2` give `web-2.shop`. */
export const copyName = (name: string, end: string): string => name.replace(/(\.[^.]*)?$/, `${end}$1`);
