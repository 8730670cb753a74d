# yaml-language-server: $schema=/usr/share/doc/tokenring/docs/limits.schema.json
# Rate limits. The node reloads this file when it changes. Keep it identical on all nodes, and check it with
# `tokenring validate FILE`.
limits:
  - name: default # applies when a check does not specify a limit
    rate: 1/s # refill rate: N/s, N/m, N/h or N/d
    burst: 10 # bucket size: the most requests allowed in one burst

  #- name: api
  #  rate: 100/m
  #  burst: 20
  #  overrides:
  #    - key: "user:123"
  #      rate: 1000/m
  #      burst: 100
