// Signs a token with each algorithm, independently of the broker's cryptography, and serves the keys over HTTPS on loopback.
// Usage: issuer.js KEYSTORE. Prints one line of JSON: {port, keys, tokens}.
'use strict'

const { constants, generateKeyPairSync, sign } = require('node:crypto')
const pem = require('node:fs').readFileSync(process.argv[2])

const pairs = {
  RS: generateKeyPairSync('rsa', { modulusLength: 2048 }),
  ES256: generateKeyPairSync('ec', { namedCurve: 'P-256' }),
  ES384: generateKeyPairSync('ec', { namedCurve: 'P-384' }),
  EdDSA: generateKeyPairSync('ed25519'),
}
const keys = { keys: Object.entries(pairs).map(([kid, pair]) => ({ kid, ...pair.publicKey.export({ format: 'jwk' }) })) }

function token(alg) {
  const kid = alg in pairs ? alg : 'RS'
  const claims = { iss: 'issuer', aud: 'millrace', sub: alg, exp: Math.floor(Date.now() / 1000) + 3600 }
  const signed = [{ alg, kid }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.')
  const pss = alg.startsWith('PS') && { padding: constants.RSA_PKCS1_PSS_PADDING, saltLength: constants.RSA_PSS_SALTLEN_DIGEST }
  const key = { key: pairs[kid].privateKey, dsaEncoding: 'ieee-p1363', ...pss }
  return `${signed}.${sign(alg === 'EdDSA' ? null : `sha${alg.slice(2)}`, Buffer.from(signed), key).toString('base64url')}`
}

const server = require('node:https').createServer({ key: pem, cert: pem }, (request, response) => {
  if (request.url === '/moved') response.writeHead(302, { location: '/keys' })
  response.end(JSON.stringify(keys) + ' '.repeat(request.url === '/large' ? 2 << 20 : 0))
})
server.listen(0, '127.0.0.1', () => {
  const tokens = ['RS256', 'RS384', 'RS512', 'PS256', 'PS384', 'PS512', 'ES256', 'ES384', 'EdDSA'].map(token)
  console.log(JSON.stringify({ port: server.address().port, keys, tokens }))
})
