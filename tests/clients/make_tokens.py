"""Generates keys and tokens with PyJWT: `make_tokens.py DIR`.

Writes the verification keys to files in DIR, and prints the tokens by name as JSON.
"""

import hmac
import json
import secrets
import sys
import time
from pathlib import Path

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from jwt.utils import base64url_encode

NOW = int(time.time())
KEYS = {
    "HS256": secrets.token_hex(32),
    "RS256": rsa.generate_private_key(65537, 2048),
    "ES256": ec.generate_private_key(ec.SECP256R1()),
    "EdDSA": ed25519.Ed25519PrivateKey.generate(),
}
OTHER_KEY = ec.generate_private_key(ec.SECP256R1())


def claims(**changes):
    """Returns valid claims with some changes. None removes a claim."""
    valid = {
        "iss": "issuer",
        "aud": "evenkeel",
        "sub": "shop",
        "roles": ["read-only"],
        "exp": NOW + 3600,
    }
    return {name: it for name, it in (valid | changes).items() if it is not None}


def sign(algorithm="ES256", key=None, kid=None, **changes):
    headers = {"kid": kid or algorithm}
    return jwt.encode(claims(**changes), key or KEYS[algorithm], algorithm, headers)


def by_hand(header, secret):
    """Builds a token that PyJWT refuses to build."""
    parts = [base64url_encode(json.dumps(it).encode()) for it in (header, claims())]
    message = b".".join(parts)
    signature = hmac.digest(secret, message, "sha256") if secret else b""
    return (message + b"." + base64url_encode(signature)).decode()


def public(key, encoding=Encoding.PEM):
    return key.public_key().public_bytes(encoding, PublicFormat.SubjectPublicKeyInfo)


def jwk(algorithm, key, kid):
    key = key if algorithm == "HS256" else key.public_key()
    return jwt.get_algorithm_by_name(algorithm).to_jwk(key, True) | {"kid": kid}


def files():
    every_key = [jwk(name, key, name) for name, key in KEYS.items()]
    for_encryption = jwk("ES256", OTHER_KEY, "other") | {"use": "enc"}
    return {
        "all.jwks": json.dumps({"keys": [*every_key, for_encryption]}).encode(),
        "other.jwks": json.dumps({"keys": [jwk("ES256", OTHER_KEY, "other")]}).encode(),
        "all.pem": b"".join(public(KEYS[it]) for it in ("RS256", "ES256", "EdDSA")),
        "secret": KEYS["HS256"].encode() + b"\n",
        "weak.pem": public(rsa.generate_private_key(65537, 1024)),
        "rsa.der": public(KEYS["RS256"], Encoding.DER),
        "rsa.base64": b"".join(public(KEYS["RS256"]).splitlines()[1:-1]),
        "ec.base64": b"".join(public(KEYS["ES256"]).splitlines()[1:-1]),
    }


def tokens():
    header, _, signature = sign().split(".")
    admin_claims = sign(roles=["admin"]).split(".")[1]
    rsa_pem, secret = public(KEYS["RS256"]), KEYS["HS256"].encode()
    return {name: sign(name) for name in KEYS} | {
        "no kid": jwt.encode(claims(), KEYS["RS256"], "RS256"),
        "audiences": sign(aud=["other", "evenkeel"]),
        "role string": sign(roles="unknown carts"),
        "nested": sign(email="shop@example.org", realm={"a.b": {"roles": ["monitor"]}}),
        "other key": sign(key=OTHER_KEY, kid="other"),
        "forged": sign(key=OTHER_KEY),
        "altered": f"{header}.{admin_claims}.{signature}",
        "expired": sign(exp=NOW - 10),
        "no expiry": sign(exp=None),
        "early": sign(nbf=NOW + 3000),
        "wrong issuer": sign(iss="other"),
        "no issuer": sign(iss=None),
        "wrong audience": sign(aud=["other"]),
        "no audience": sign(aud=None),
        "no user": sign(sub=None),
        "RS512": sign("RS512", KEYS["RS256"], "RS256"),
        "none": by_hand({"alg": "none"}, None),
        "public key as secret": by_hand({"alg": "HS256", "kid": "RS256"}, rsa_pem),
        "critical": by_hand({"alg": "HS256", "crit": ["b64"]}, secret),
        "short-lived": sign(exp=int(time.time()) + 2),
    }


for file_name, contents in files().items():
    Path(sys.argv[1], file_name).write_bytes(contents)
print(json.dumps(tokens()))
