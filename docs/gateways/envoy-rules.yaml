# The rules for envoy-ratelimit.yaml: tokenring serve --envoy-config envoy-rules.yaml
domain: shop
descriptors:
- {key: masked_remote_address, rate_limit: {unit: hour, requests_per_unit: 100}}
- {key: user, rate_limit: {unit: hour, requests_per_unit: 20}}
