#!/bin/sh
# Buys something at $SHOP.
set -eu
curl --fail --silent --show-error "$SHOP/products"
code=$(curl --fail --silent --show-error --data '{}' "$SHOP/carts" | cut -d '"' -f 4)
curl --fail --silent --show-error --data "{\"note\": \"for $code\"}" "$SHOP/carts/$code/checkout"
