// An OpenID provider for tests (npm's oidc-provider), and its clients. DIR has the certificate and the keys.
//   serve DIR URL KEYS    runs the provider with the keys called KEYS, which are made when first named
//   login DIR URL USER    kubectl's credential plugin: the authorization code flow, through the provider's forms
//   sign DIR              signs the [keys, header, payload] triples on standard input, for tokens that no provider issues

import { execFileSync } from "node:child_process";
import crypto from "node:crypto";
import fs from "node:fs";
import https from "node:https";
import { text } from "node:stream/consumers";

const [command, directory, issuer, name] = process.argv.slice(2);
const CERTIFICATE = `${directory}/issuer.crt`;
const CLIENT = { client_id: "kubernetes", redirect_uri: "http://127.0.0.1/callback" };
const CURVES = { ES256: "P-256", ES384: "P-384", ES512: "P-521" };

function keys(set) {
  const file = `${directory}/${set}.jwks`;
  if (!fs.existsSync(file)) {
    const key = (type, options) => ({
      ...crypto.generateKeyPairSync(type, { ...options, privateKeyEncoding: { format: "jwk" } }).privateKey,
      kid: `${set}-${options.namedCurve ?? type}`,
    });
    const elliptic = Object.values(CURVES).map((namedCurve) => key("ec", { namedCurve }));
    fs.writeFileSync(file, JSON.stringify([key("rsa", { modulusLength: 2048 }), ...elliptic]));
  }
  return JSON.parse(fs.readFileSync(file));
}

async function serve() {
  const { hostname, port } = new URL(issuer);
  const key = `${directory}/issuer.key`;
  if (!fs.existsSync(CERTIFICATE)) {
    // Self-signed and marked as an authority, as people make them.
    const request = `req -x509 -newkey rsa:2048 -nodes -subj /CN=issuer -addext subjectAltName=IP:${hostname}`;
    execFileSync("openssl", [...request.split(" "), "-keyout", key, "-out", CERTIFICATE], { stdio: "pipe" });
  }
  const { Provider } = await import("../../.tools/oidc/node_modules/oidc-provider/lib/index.js");
  const provider = new Provider(issuer, {
    clients: [{ client_id: CLIENT.client_id, redirect_uris: [CLIENT.redirect_uri], token_endpoint_auth_method: "none" }],
    jwks: { keys: keys(name) },
    claims: { openid: ["sub", "email", "email_verified", "groups"] },
    ttl: { AccessToken: 3600, Grant: 3600, IdToken: 3600, Interaction: 3600, Session: 3600 },
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, email: `${sub}@example.org`, email_verified: true, groups: ["family"] }),
    }),
  });
  const tls = { key: fs.readFileSync(key), cert: fs.readFileSync(CERTIFICATE) };
  https.createServer(tls, provider.callback()).listen(port, hostname, () => console.log("listening"));
}

async function login() {
  const cookies = new Map();
  async function send(target, form) {
    const headers = { cookie: [...cookies.values()].join("; "), "content-type": "application/x-www-form-urlencoded" };
    const options = { method: form ? "POST" : "GET", headers, ca: fs.readFileSync(CERTIFICATE) };
    const response = await new Promise((resolve, reject) => {
      https.request(new URL(target, issuer), options, resolve).on("error", reject).end(`${new URLSearchParams(form)}`);
    });
    for (const cookie of response.headers["set-cookie"] ?? []) cookies.set(cookie.split("=")[0], cookie.split(";")[0]);
    const body = await text(response);
    if (response.statusCode >= 400) throw new Error(`${target}: ${body}`);
    return response.headers.location ?? JSON.parse(body);
  }
  const code_verifier = crypto.randomBytes(32).toString("base64url");
  const code_challenge = crypto.createHash("sha256").update(code_verifier).digest("base64url");
  const query = { ...CLIENT, response_type: "code", scope: "openid", code_challenge, code_challenge_method: "S256" };
  let location = await send(`/auth?${new URLSearchParams(query)}`);
  for (const form of [{ prompt: "login", login: name, password: "any" }, { prompt: "consent" }]) {
    location = await send(await send(location, form));
  }
  const code = new URL(location).searchParams.get("code");
  const { id_token: token } = await send("/token", { ...CLIENT, grant_type: "authorization_code", code, code_verifier });
  console.log(JSON.stringify({ apiVersion: "client.authentication.k8s.io/v1", kind: "ExecCredential", status: { token } }));
}

function token([set, header, payload]) {
  const key = keys(set).find((key) => key.crv === CURVES[header.alg]);
  const message = [{ kid: key.kid, ...header }, payload].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  const bits = header.alg.slice(2);
  const signed = (options) => crypto.sign(`sha${bits}`, Buffer.from(message), { key, format: "jwk", ...options });
  const signers = {
    RS: () => signed({}),
    PS: () => signed({ padding: crypto.constants.RSA_PKCS1_PSS_PADDING, saltLength: bits / 8 }),
    ES: () => signed({ dsaEncoding: "ieee-p1363" }),
    HS: () => crypto.createHmac(`sha${bits}`, Buffer.from(key.n, "base64url")).update(message).digest(),
  };
  return `${message}.${signers[header.alg.slice(0, 2)]?.().toString("base64url") ?? ""}`;
}

async function sign() {
  console.log(JSON.stringify(JSON.parse(await text(process.stdin)).map(token)));
}

await { serve, login, sign }[command]();
