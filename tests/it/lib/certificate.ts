// Self-signed certificates for the tests of TLS.
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { makeTempDir } from './server.js';

/** The paths of a certificate and its private key, in PEM format. */
export interface Certificate {
  cert: string;
  key: string;
}

/** Creates a certificate for the host `name` in `dir`, which replaces an earlier one there. */
export function createCertificate(name = 'localhost', dir = makeTempDir()): Certificate {
  const [cert, key] = [join(dir, 'cert.pem'), join(dir, 'key.pem')];
  execFileSync(
    'openssl',
    [
      'req',
      '-x509',
      '-newkey',
      'ec',
      '-pkeyopt',
      'ec_paramgen_curve:P-256',
      '-nodes',
      '-subj',
      `/CN=${name}`,
      '-addext',
      `subjectAltName=DNS:${name}`,
      '-keyout',
      key,
      '-out',
      cert,
    ],
    { stdio: 'ignore' },
  );
  return { cert, key };
}
