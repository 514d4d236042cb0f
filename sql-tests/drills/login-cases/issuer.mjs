// An OpenID provider on loopback, with new signing keys at each start: node issuer.mjs PORT
// A client gets a token for the resource urn:ALGORITHM:AUDIENCE, whose subject is the client's name.
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import Provider from 'oidc-provider';

const port = Number(process.argv[2]);
const key = (kind, options) => ({
  ...generateKeyPairSync(kind, options).privateKey.export({ format: 'jwk' }),
  kid: randomUUID(),
});
const provider = new Provider(`https://localhost:${port}`, {
  clients: ['app', 'ann@example.com', 'roleless'].map((name) => ({
    client_id: name,
    client_secret: 'client-secret',
    token_endpoint_auth_method: 'client_secret_post',
    grant_types: ['client_credentials'],
    redirect_uris: [],
    response_types: [],
  })),
  jwks: {
    keys: [
      key('rsa', { modulusLength: 2048 }),
      key('ec', { namedCurve: 'P-256' }),
      key('ec', { namedCurve: 'P-384' }),
      key('ed25519'),
    ],
  },
  cookies: { keys: [randomUUID()] },
  ttl: { ClientCredentials: 600 },
  features: {
    devInteractions: { enabled: false },
    clientCredentials: { enabled: true },
    resourceIndicators: {
      enabled: true,
      getResourceServerInfo(_context, resource) {
        const [, alg, audience] = resource.split(':');
        return { scope: 'db', audience, accessTokenFormat: 'jwt', jwt: { sign: { alg } } };
      },
    },
  },
});
provider.use(async (context, next) => {
  console.log(`request ${context.path}`);
  await next();
});
const tls = { cert: readFileSync('ldap/node.crt'), key: readFileSync('ldap/node.key') };
createServer(tls, provider.callback()).listen(port, '127.0.0.1', () => console.log('listening'));
