# Made by `sops` from a definition.
kind: secret
meta:
    group: g
    name: db
spec:
    data:
        password: ENC[AES256_GCM,data:z4Enw9H42akKTV/8VhwqjLT2eYBJTo44v9jSBw==,iv:1HOWYqc+2T8ENwo3V+h2abEDN1y/u6xGHIxxyfb+5BE=,tag:DFoDBtFrH8+vJ+lJgSAoqg==,type:str]
        port: ENC[AES256_GCM,data:MsjRag==,iv:I4ev0SURc5t0rhy6L3MJYP8F4ozgXxXTz2cktrD24v0=,tag:azEfJJ66tU/mIMHrJVOaGw==,type:str]
sops:
    age:
        - recipient: age1dced4txtnkgc396h8zrtl0sy2a3nuzrgt92xavqsshgcyn88c4jqm5clwr
          enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSArNnFiaWpDeEtJZ09ibW5I
            a053NEJ4bVRnTTZ2WkhyWkxoS1QvU2dZdkNFClJCdW9mTW1JRXp3WXhGd2p1Rmg5
            Tzg4NWh0TTNYREJlbng2SGFSMmNqQmsKLS0tIHArLy9Tc05tallEQURqQ0d4bFdq
            cG9JM2NrMlVNdktKZkpPdkEvVzQwRWsKQW/+7wkyOcDJU1J5CwB2/0TRSQCB8dY7
            XTrseSiNTZNL5lzDKPNEoN++C19g2x0JVZZGwe/h7XpneUTwHy6HJA==
            -----END AGE ENCRYPTED FILE-----
    lastmodified: "2026-12-21T02:13:30Z"
    mac: ENC[AES256_GCM,data:myBU8BvR5dAzOvw0DzVQRJmx6IY0IjQ+KN1gWLtFTwdF/6nmzKfIvHT/B4w3ptQCf+jWYrdIgHp7aTg9t3Uoo++hCzo8bXWJuCDJPnSWw8Hnn4H3OKmg/hFOcxPeuLuZCW9pt8tx+wyq20P+VZRt4K2P1h483Kvsh5xDOnccnm8=,iv:k7Nru3jxdH9N7Z7TJXrnzkUdBVeTN3aMvEEZgkwkuVI=,tag:YRhL2pSzJK36alg//K0VNw==,type:str]
    encrypted_regex: ^data$
    version: 3.11.0
