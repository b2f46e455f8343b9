// The secret of this run. It is in the browser's storage for this origin, which other tabs share and other ports of the
// host cannot read. A cookie would be sent to every port.

/** From the address, until `litek8s ui` has accepted or refused it: any page can link here with a wrong one. */
let offered = "";
/** The address before the one with the secret. */
let view = "";

/** Takes the secret out of the address, which is then safe to show. */
export function takeSecret() {
  const secret = location.hash.match(/^#secret=([0-9a-f]+)$/)?.[1];
  if (secret) {
    offered = secret;
    history.replaceState(null, "", `/${view}`);
  } else view = location.hash;
}

/** @param {string} url @param {AbortSignal} signal @returns {Promise<Response>} */
export async function fetchWithSecret(url, signal) {
  const current = () => offered || localStorage.getItem("secret");
  const secret = current();
  const response = await fetch(url, { headers: { authorization: `Bearer ${secret}` }, signal, credentials: "omit" });
  if (offered && secret === offered) {
    if (response.status !== 401) localStorage.setItem("secret", offered);
    offered = "";
  }
  return response.status === 401 && current() !== secret ? fetchWithSecret(url, signal) : response;
}
