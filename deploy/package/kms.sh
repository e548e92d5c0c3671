#!/usr/bin/env bash
# kms.sh aws|google|azure wrap|unwrap KEY: encrypts or decrypts one line of Base64 with a key management service, for
# the setting encryption.command. It uses the vendor's command-line client, which finds the credentials.
#
#   aws      KEY is the ARN of a symmetric key.
#   google   KEY is projects/P/locations/L/keyRings/R/cryptoKeys/K.
#   azure    KEY is the URL of a 4096-bit RSA key, including its version.
#
# The exit status is 77 if access is denied. Secrets pass only through pipes, never through arguments or files.
set -uo pipefail

call() {
    local key=$3
    case "$1 $2" in
    "aws wrap")
        base64 -d | aws kms encrypt --key-id "$key" --plaintext fileb:///dev/stdin --query CiphertextBlob --output text
        ;;
    "aws unwrap")
        base64 -d | aws kms decrypt --key-id "$key" --ciphertext-blob fileb:///dev/stdin --query Plaintext --output text
        ;;
    "google wrap") base64 -d | gcloud kms encrypt --key "$key" --plaintext-file - --ciphertext-file - | base64 -w0 ;;
    "google unwrap") base64 -d | gcloud kms decrypt --key "$key" --ciphertext-file - --plaintext-file - | base64 -w0 ;;
    "azure wrap") az keyvault key encrypt --id "$key" --algorithm RSA-OAEP-256 --value @- --query result --output tsv ;;
    "azure unwrap") az keyvault key decrypt --id "$key" --algorithm RSA-OAEP-256 --value @- --query result -o tsv ;;
    *) echo "usage: kms.sh aws|google|azure wrap|unwrap KEY" >&2 && return 64 ;;
    esac
}

{ errors=$(call "${1-}" "${2-}" "${3-}" 2>&1 >&3); } 3>&1 && exit 0
echo "$errors" >&2
case $errors in
*AccessDenied* | *DisabledException* | *NotFoundException* | *PERMISSION_DENIED* | *Forbidden*) exit 77 ;;
*) exit 1 ;;
esac
