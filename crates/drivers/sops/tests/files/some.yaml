kind: secret
meta:
    group: shop
    name: database
spec:
    password: ENC[AES256_GCM,data:6d/uMw0UFA==,iv:Xik2QFrIRU12NxriXPz1EYuwK0TWijIHkrxgDHuLnv0=,tag:tXvMHRB5yarfNsZjh0lJwg==,type:str]
    port: ENC[AES256_GCM,data:9ykn7g==,iv:nkMRuFZrajLFmXkXcY4Q9S7/Lyk8YGglqf2yv0qpLms=,tag:PxpMdKgryNW8HxtWhhuB+g==,type:int]
    users:
        - ENC[AES256_GCM,data:ari8Ko8=,iv:uIr4+4K7RBgr7gSGAsedaRf7bXrgjU9GPYnsAXszuYQ=,tag:epHjvZkw/cy6MLKZicVyqQ==,type:str]
        - ENC[AES256_GCM,data:LjAw,iv:zJpdbfr8ID3CF33P/jD2pF1DHmmwf18aL52KFPLgBx0=,tag:PgSp1PZ5zivDzpuxs6ZyXg==,type:str]
sops:
    age:
        - recipient: age1dced4txtnkgc396h8zrtl0sy2a3nuzrgt92xavqsshgcyn88c4jqm5clwr
          enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBnQ1hUcUJiUHVHN0VHK0E3
            K2RyTk9MMVNIQ3oxNFcvRlhtTFBsbnV3Z0U0CklWL0tJamE2enVHalpvMWIxckg2
            SG9aZmo5dHBjZ3pzZktJQWJycjQ1dzAKLS0tIGJBR2lUUUVYSlIvbHQ0MVpkdHEv
            dE9WSDFCRzQvTndGei9veW1QeGZkSUkKSJ+FowVbNRKfzRwZOnFLfgoPb/nc9mpS
            ocaVFTgugTE+AvIHkhAVnSPdMRBC0+U0px5RrCX1yIyUwsLjzu+pcA==
            -----END AGE ENCRYPTED FILE-----
    lastmodified: "2026-12-21T01:12:22Z"
    mac: ENC[AES256_GCM,data:BQOEwB/G41P8EjbM5F6+mrxkzgGmvW2YFae3vQ2kZ1E4NkT2BvVgZQu9giXphJ0S5Xm8kXz1v9JoP2xSjk7dCX/pZrYKyrYNwUE9WhF043SR7aZfbVPIkTQ8QPkcSxlppAoFfMAC3EpBVVVvnF0KukhyarOqtqC0ssp9dr9UxBQ=,iv:3jJPtZGeUPLF1YO/iWQlwtikFvhaeSb0IUVe/o/Wcjg=,tag:8dIx155bsGotzTExrRxVTA==,type:str]
    encrypted_regex: ^spec$
    mac_only_encrypted: true
    version: 3.11.0
