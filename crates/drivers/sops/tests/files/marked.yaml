kind: secret
meta:
    name: database
spec:
    # encrypt this
    password: ENC[AES256_GCM,data:asi7FA5mog==,iv:b/bRqNAa+wgY+BrMLUHqSRo0IbNDmD5PTfK3rGsq5Pk=,tag:O2cEH4qaBLMv32RwAkEVNQ==,type:str]
    port: 5432
    # encrypt this
    user: ENC[AES256_GCM,data:xHU39kw=,iv:rqtfxFASwnfZY2MO4NwrtsvRAbGp+zAlzic9VMUu+S4=,tag:BqT9Ch6JUzWHSgTuw/M3wg==,type:str]
sops:
    age:
        - recipient: age1dced4txtnkgc396h8zrtl0sy2a3nuzrgt92xavqsshgcyn88c4jqm5clwr
          enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBiWDVudDY1UFgyaHBCKzRH
            OGNhT3dnTFJibnBJUU1GNVZOTlJlYVhSdm1nCjJqTXpMY1gxNkhJSzFtTWZjL040
            OElycFBTbDRuZjFoNE9IdUVrUjh6SmcKLS0tIGs3MldadFBtZG1UQVlQVmhvSmRD
            cXZ3T2dmQXNidzhEZHY0TFBxMmFzWWcKmd8kXANoDlRtLBp4PNEkuz9+eYKIr0wX
            YYUdLoqQLsKdsQ9kLwXlf0Mxkj0MxpUMhH0n28xR6uH8f96Ymrl/Zw==
            -----END AGE ENCRYPTED FILE-----
    lastmodified: "2026-12-21T01:12:23Z"
    mac: ENC[AES256_GCM,data:V6tcMx3kEO94PyTFGeurgqNS9NECVuQRSCRStQYVfN9WzTOMBm0mhDUSaKy/dexZK+vzzVm/VC2REmx8V13IYr+kkmc78QDRV346DzgplcGaWkB1kD9g2iYojfj9IhDJLf28zT+PydJziwz8rRcVqwQDJNEhFRCihN4PhL+RcuU=,iv:x7eVckIvE9L5BPQzhzX+eEcpxB4xg8EGQ69FnbeZcKI=,tag:XFIcRgX1N12Rj16tc9Ya5w==,type:str]
    encrypted_comment_regex: ^ encrypt this
    version: 3.11.0
