// Requests to the node. Arguments and replies of commands are byte strings.

import { byteString, toBytes } from "./format.js";
import { parseReplies, toValue } from "./resp.js";

const CLUSTER_TIMEOUT_MS = 3000;
/** Maximum size of the replies to one request, so that a careless command does not freeze the page. */
const REPLY_MIB_MAX = 16;
/** The name of the console's connections, by which its pages tell its requests from those of applications. */
export const CLIENT_NAME = "bailiwick-console";

// The password is kept for this tab only, and never in a cookie that other pages could use.
export const isSignedIn = () => sessionStorage.getItem("credentials") !== null;
/** Also forgets the history of commands. */
export const signOut = () => sessionStorage.clear();

export async function signIn(user, password) {
  sessionStorage.removeItem("unnamed");
  sessionStorage.setItem("credentials", btoa(toBytes(`${user}:${password}`)));
  try {
    await call("PING");
  } catch (error) {
    if (error.status !== 401) return;
    signOut();
    throw new Error("The user or the password is wrong.");
  }
}

export const fetchCluster = async () => (await request("v1/cluster", { signal: AbortSignal.timeout(CLUSTER_TIMEOUT_MS) })).json();

/** Runs a command, and returns its value or throws its error. */
export async function call(...words) {
  const [reply] = await pipeline([words]);
  return toValue(reply);
}

/** Runs commands on one connection, and returns their replies, each with its type. */
export async function pipeline(commands) {
  // A user who may not set the name asks only once, since each attempt is recorded as a denial.
  const setup = sessionStorage.getItem("unnamed") ? [] : [["CLIENT", "SETNAME", CLIENT_NAME]];
  const replies = await readReplies(await post("pipeline", [...setup, ...commands]));
  if (replies.splice(0, setup.length)[0]?.value.startsWith("NOPERM")) sessionStorage.setItem("unnamed", "yes");
  return replies;
}

/** Posts a command, or a list of them. JSON can only carry text, so arguments are in base64. */
export function post(path, commands, signal) {
  const encode = (item) => (Array.isArray(item) ? item.map(encode) : btoa(String(item)));
  const headers = { "Bailiwick-Argument-Encoding": "base64", "Upstash-Response-Format": "resp2" };
  return request(path, { method: "POST", body: JSON.stringify(encode(commands)), headers, signal });
}

/** Returns the replies in a response, each with its type. */
export async function readReplies(response) {
  let bytes = "";
  for await (const chunk of chunks(response)) {
    bytes += chunk;
    if (bytes.length > REPLY_MIB_MAX * 2 ** 20) throw new Error(`The reply has more than ${REPLY_MIB_MAX} MiB, which the console does not show.`);
  }
  return parseReplies(bytes);
}

/** Yields the body of a response as it arrives. */
export async function* chunks(response) {
  const reader = response.body.getReader();
  try {
    for (let next; !(next = await reader.read()).done; ) yield byteString(next.value);
  } finally {
    reader.cancel().catch(() => {});
  }
}

async function request(path, { headers = {}, ...options }) {
  if (isSignedIn()) headers.Authorization = `Basic ${sessionStorage.getItem("credentials")}`;
  const response = await fetch(path, { ...options, headers });
  // The error of a command is a reply like any other.
  if (response.ok || response.headers.get("Content-Type") === "application/octet-stream") return response;
  const { error } = await response.json();
  throw Object.assign(new Error(error), { status: response.status });
}
