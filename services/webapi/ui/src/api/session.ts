//! Requests to `/session`: signing in, setup links, identity providers, and approving `acpctl login`.

import { connection, type Method, problemOf } from "./connection";
import { PAGE, pageSecret } from "./pageSecret";
import { ApiError, inWords } from "./problem";

async function request<T>(method: Method, path: string, body?: object, signal?: AbortSignal): Promise<T> {
  const headers = { [PAGE]: pageSecret(), ...(body && { "Content-Type": "application/json" }) };
  const answer = await fetch(`/session${path}`, { method, headers, body: body && JSON.stringify(body), signal }).catch(
    () => {
      throw new Error("The server does not answer. Try again when it is back.");
    },
  );
  if (!answer.ok) throw new ApiError(await problemOf(answer));
  return answer.status === 204 ? ({} as T) : answer.json();
}

export interface Password {
  user: string;
  password: string;
  code?: string;
  enrol?: true;
  ticket?: string;
  new_password?: string;
}
type Credentials =
  { key: string } | { link: string } | Password | { ticket: string; authorization: string; state: string };
export interface Enrolment {
  needs: "enrolment";
  secret: string;
  uri: string;
  ticket: string;
}
/** Without `needs`, the browser has a new session, which `connection.reconnect` starts to use. */
type Outcome = { needs?: undefined; recovery_codes?: string[] } | { needs: "code" } | Enrolment;

export const signIn = (credentials: Credentials) =>
  request<Outcome>("POST", "", { ...credentials, page: pageSecret() });
export const setPassword = (setup: string, password: string) =>
  request<{ user: string }>("POST", "/setup", { link: setup, password });

export const createFirstAdmin = (code: string, user: string, password: string) =>
  request<{ user: string }>("POST", "/first-admin", { code, user, password });

/** Why this node has ended the session on purpose. The sign-in form shows it. `host`: a member of the new cluster. */
export const ending: { notice?: { title: string; text: string; host?: string } } = {};

/** Time after which the form offers password and key without knowing the providers. */
const PROVIDERS_MS = 5_000;
export const readProviders = () =>
  request<{ providers: string[]; has_users: boolean; needs_setup: boolean }>(
    "GET",
    "/providers",
    undefined,
    AbortSignal.timeout(PROVIDERS_MS),
  );

/** Accepts the code of `acpctl login` in lower case and without its dash. */
export const deviceCode = (typed: string): string | undefined =>
  /^([A-Z0-9]{4})([A-Z0-9]{4})$/.exec(typed.toUpperCase().replace(/[\s-]/g, ""))?.slice(1).join("-");
export interface Device {
  program: string;
  from: string;
}
/** `POST` approves, `DELETE` denies. */
export const device = (method: Method, code: string) => request<Device>(method, `/device/${code}`);

const PENDING = "acp-provider";
export const redirectUri = (): string => `${location.origin}/signin`;
export const setupUrl = (secret: string): string => `${location.origin}/#setup=${secret}`;

export async function goToProvider(provider: string): Promise<void> {
  const { url, ticket } = await request<{ url: string; ticket: string }>("POST", "/provider", { provider });
  sessionStorage.setItem(PENDING, JSON.stringify({ provider, ticket, wanted: location.href }));
  location.assign(url);
}

async function returnFromProvider(query: URLSearchParams): Promise<void> {
  const pending = JSON.parse(sessionStorage.getItem(PENDING) ?? "null");
  sessionStorage.removeItem(PENDING);
  history.replaceState(null, "", pending?.wanted ?? "/");
  const [authorization, state, error] = [query.get("code"), query.get("state") ?? "", query.get("error")];
  // Anybody can write such an address, so its error is only shown to a tab that went to a provider.
  if (pending && error)
    return connection.askToSignIn(
      `${pending.provider} refused the sign-in: ${query.get("error_description") || error}. The redirect URI ${redirectUri()} must be registered there.`,
    );
  if (pending && authorization)
    return signIn({ ticket: pending.ticket, authorization, state }).then(
      () => connection.connect(),
      (error) => connection.askToSignIn(inWords(error)),
    );
  if (authorization || error)
    connection.refused = "This sign-in was started in another tab or at another address. Sign in again here.";
  return connection.connect();
}

/** The secret of the setup link with which the page was opened. */
export let setupLink: string | undefined;

/** Handles the address with which the page was opened, then connects. Links have their secret after the `#`, which no server and no log sees. */
export async function enter(): Promise<void> {
  // Browsers do not load a page again for a link that differs only after the `#`.
  addEventListener("hashchange", () => /^#(link|setup)=/.test(location.hash) && location.reload());
  if (location.pathname === "/signin") return returnFromProvider(new URLSearchParams(location.search));
  const fragment = new URLSearchParams(location.hash.slice(1));
  const token = fragment.get("link");
  setupLink = fragment.get("setup") ?? undefined;
  if (token || setupLink) history.replaceState(null, "", location.pathname + location.search);
  if (token) await signIn({ link: token }).catch((error) => (connection.refused = inWords(error)));
  return connection.connect();
}
