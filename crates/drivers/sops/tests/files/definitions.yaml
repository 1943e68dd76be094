#ENC[AES256_GCM,data:lqzh3B6V6Ae1etP3nMhJThT0QwUTMAb1KhKDm3F7gSzxzLLt6iVD,iv:Do/hZXPWgHGR1TUuIZLDvbfTsGPd7WV1NUptjOjR5bY=,tag:20F5UHlamEVFeIgqJLHbww==,type:comment]
kind: ENC[AES256_GCM,data:ThEYrecc,iv:XjUC9t1VXfBKzDsmxqYhBrgZ790owjNAXU5PnzjqVVA=,tag:QGEpyFWmFaa0d8bEI/CMvA==,type:str]
meta:
    #ENC[AES256_GCM,data:SnUNV5G/FU905gRVNR0l,iv:P0NSI49koEAoS/TBbaawWr9tONSvfHwNPr++udrd+4Y=,tag:kftmEEBib+tfb1MplRy5ow==,type:comment]
    group: ENC[AES256_GCM,data:qD1ECQ==,iv:bBlLD3ARKb0zAYrBporl8YxPmn6JFfKjRFhOWXram3A=,tag:IUTtqXhuneTH4FOUCpFnXA==,type:str]
    name: ENC[AES256_GCM,data:chF7gbGWdco=,iv:1sXtR1qWmtZibzW1invSNBGmEBeeFeNnA6pTB1yY390=,tag:GjLItGVh0etMTCQx3+P72Q==,type:str]
spec:
    #ENC[AES256_GCM,data:gMjWZZ98s8QimsoOzNc=,iv:K2JI39IvaO2H+vTbNysptqe71Rvs5vi9tQBa+aXiQ1s=,tag:zj4LqCq27h5MC/8lFkKwzw==,type:comment]
    password: ENC[AES256_GCM,data:/4l+zpW8AhsHwCHdFBxqWQF5M3pHXEnp8KzUz1BVxA==,iv:/e7lmma57/bgd1h51gixYf9f0u5i9AN56ptL1ixkHIo=,tag:ihKBe2xwJdRXTSaYp9yPlQ==,type:str]
    port: ENC[AES256_GCM,data:Fhgzeg==,iv:SjGRX31y8HNgCbcsoP8pcyMxhYGV4yzWPncv70u0WnY=,tag:jvTE+JXVNkh6dpCaxK2RAA==,type:int]
    negative: ENC[AES256_GCM,data:v1E=,iv:1KorIiVecje81Iiv6Xw1KeTPRwBbL0vcRtBCgO30kJM=,tag:Qhx1lRCax3rSkMseKyA7kA==,type:int]
    mode: ENC[AES256_GCM,data:zRlq,iv:wo3hMDCkja5GM4ahU8eWMFvh1kQT1Ylgd8pTdHtaetM=,tag:G5n6nujQdsmU8/IYUfFNJA==,type:int]
    ratio: ENC[AES256_GCM,data:EYVgaA==,iv:B+jmG8/DEj1PIANBfCWzPiByxEcnsg/nSrcNMzCNV64=,tag:LgotRQenexof1ODamdqFKQ==,type:float]
    whole: ENC[AES256_GCM,data:xw==,iv:KxowyOGWvdwkKzEefETVJq1cPWEAB5CmazY0kkUXy+o=,tag:4Ek/ZalU/NeKjDqnxgQcwQ==,type:float]
    enabled: ENC[AES256_GCM,data:0i8FUQ==,iv:Or8ZmI7ngeZYvaQH3RAe0AaLnZbTIcN+5Mdt3fNBPiE=,tag:12ra2BrrOSN9w9rGs6J7XA==,type:bool]
    disabled: ENC[AES256_GCM,data:pt7FG/4=,iv:V4b+LMOHsauXcKvIA2RwqK8aPCogGzhRks1PInzHh7w=,tag:/dUra+/Y8N9TpNijP9+csQ==,type:bool]
    day: ENC[AES256_GCM,data:2LHBU92yNOVfjpeGpv3eOcFtsu0=,iv:U/SqrASycLaLFqReqq7TxYSkxHR820Ga5huQ3Oxtw9s=,tag:7EGKYdnVNlStGup2OSMAtw==,type:time]
    version: ENC[AES256_GCM,data:MFnMxQ==,iv:E8grmozeL59WiIddOsNFnXBVktJtrhDvV32C5/CXsus=,tag:0Vu7yuVq/1MGYjuMp4b8Qw==,type:str]
    word: ENC[AES256_GCM,data:C/Oz,iv:E1EH/+GHBIZzufDXtLWtkXTt0PPa9eMVo3lUtVO5Ss4=,tag:4YjlcQrqKrGfRKRooXautQ==,type:str]
    digits: ENC[AES256_GCM,data:F8dJ3A==,iv:Q4IFMhT7YItwuFklWhZGNwWCI7d8klfCQR7Kmb4t+MI=,tag:Z9gWnV0UkBxxboqGd/9ANg==,type:str]
    empty: ""
    nothing: null
    list:
        - ENC[AES256_GCM,data:m49Ra46LgbACKDxfn6Lm8jHHnB/mLkf6lWKZ+kJL8g==,iv:dn/N3d1kzKAvjBRIiduBZbuoMwq/H18oawKIjbAMy+c=,tag:3s6Hf9M8ByAh3QvI/N2d1Q==,type:comment]
        - ENC[AES256_GCM,data:3T+DRgg=,iv:BEGWe6wzK6x6mnAM4mEe6NVA87KckALmqm3XK1Xz0Io=,tag:Qltybv1QOxvOlrxUUuIOLg==,type:str]
        - ENC[AES256_GCM,data:MzC5wJMACBKoK1EO,iv:lYdSlGMRmB8n2NiwFXXiR7mAm+aq2xGGjIje8irBMuE=,tag:yNzupac0i15fmKEsv3wQzQ==,type:comment]
        - - ENC[AES256_GCM,data:yb5EVj/T,iv:Rwcsivqeljjeb6LENFMuCS4XQbqdj9IbCuDtrH1paX4=,tag:0fHkZWkeSaL4Rec6hVHCtw==,type:str]
          - key: ENC[AES256_GCM,data:hSSEFmg=,iv:yzjoa4/hVO+a73mID6DQO2peFoCHB0bUDhEwado3Qas=,tag:toP1/ViYwhNqY2sN283QZw==,type:str]
            other: ENC[AES256_GCM,data:ww==,iv:O0RhX9Jb1GfkiKNZ5sqaZ2AVphA4JhVIg+1+QaqqerM=,tag:0GSCgZfx0L3ipiaFnO6yAQ==,type:int]
        - []
        - {}
    certificate: ENC[AES256_GCM,data:WHYWqfodd4ybxf3yya5VdDdvnrjJLY8LZRYdzR/z2ws5M2J0CZ8VW/G/KeEzMKIfI1BJmfYYtYoiQ0su,iv:ifElTCZRHfOmipxVXGk0msW1zfYGb4Oj3pNmRJFzpjo=,tag:AdK501Po5QyvH/m4mVSadQ==,type:str]
    blanks: ENC[AES256_GCM,data:vmxhPlm5Xl+plPH+AAtm0vcnV3mJsfyR,iv:euWLJgQiaud0nyf1f3ANtKPJGZVcwNUSImQ7eKExC3o=,tag:sFvxVVuc5R2y7L+4jtDsHA==,type:str]
    folded: ENC[AES256_GCM,data:G8gHnEiedy+Q1ZqNqxga,iv:ZJhB8dZkJv08dqq9pa3/1Qr3CAE/sV2YqBRR1HCF9Eo=,tag:j8bS2cw4AqSM3q1ApfuuAg==,type:str]
    unicode: ENC[AES256_GCM,data:KkLQ9g4D/UZ4lw8WWT3HY9AkxwpHhJ2Lzp5dh3KYmLDr/Q/O7ev7BWRwoFDcUWRa,iv:eEJU5XF+JOeSJA+Ar/hp5nqIdbenTM7FNIj8dpKz6ME=,tag:b6Gu0GFTZ566ttOhtMSX+Q==,type:str]
    'key: with colon':
        'and # hash': ENC[AES256_GCM,data:moMhxA==,iv:WjjzU8LQio2l87tSC6V3+8OjjTk0lew4fw+UXEZDL14=,tag:XplldOkjdVLOU9CLiLx6sA==,type:str]
    plain_unencrypted:
        port: 8080
        ratio: 0.5
        big: 1e+21
        day: 2020-01-02T03:04:05Z
        words:
            - "yes"
            - "0644"
            - true
            - null
            - -3
            - text
        text: |+
            not a secret

sops:
    age:
        - recipient: age1dced4txtnkgc396h8zrtl0sy2a3nuzrgt92xavqsshgcyn88c4jqm5clwr
          enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBFN2JhTW9GRG1BcEVkVllr
            b1Zxc1JvNEFpZ3gxS3lxbFNiZm4yM3d1V1ZVCjBDL0RMNUVmdnpJaThSY1BzWWIz
            NDVTWlNURmRXRkRkMlVYc1VzYitvS28KLS0tIHNCMVZrSThBUHhzVW5pOGM0MXRz
            cms0Nzk5RTBNaUhiZzlxNUZuaEdKWE0Kw6+AVtk8KV3hCP/EWH1ONXk442n8rP9K
            civXRsCmizxHpJ+1IXktrLBI8+hbxvGNmwHmafY5oijz54StwhG6Pg==
            -----END AGE ENCRYPTED FILE-----
    lastmodified: "2026-12-21T01:12:20Z"
    mac: ENC[AES256_GCM,data:aoPfnd3B4s2uiQQ+Sz887GXrfevclEU4gcNbcFHHedUCUqCHUkSqSYDWhaiPYgIuh2j+5kZsIAooUUpLd+48oThba+20gEpyGOMcBm2DIkocSfwkbQ0uC6NND1Nl8AdS2juWSRQ0Idy3qefU5Q3UNj2lmRZUav++stNDskhQMXw=,iv:k6ywJ2g5JXLY/fTUqMzbaaKovY4zXqffWBRmB2oYnJk=,tag:R+zvi4Ipjghh+MFDqFxXFg==,type:str]
    unencrypted_suffix: _unencrypted
    version: 3.11.0
---
#ENC[AES256_GCM,data:s+ThoI516lVeZ7JuPSiUJjjL0A==,iv:iCTry+DcMr3YKwvT1Qh1w3pOkre/rortfzMQH5cAZKQ=,tag:feLOGRs4kE9+DJrhXslBtA==,type:comment]
kind: ENC[AES256_GCM,data:xVu4TXi631pRWsnzGA==,iv:J42iSGaRrww8RlTWl1iKfz+zoB9bYcSxSsEn0Y3VeIs=,tag:hvSPKxoQl5A9LtwfuWqs3g==,type:str]
spec:
    level: ENC[AES256_GCM,data:hHkwbLE=,iv:XoN2xtVnBKdpWipZqN9gfUgohKMjvVsjBI0ILbxumv8=,tag:HD4SNKs5Q1gxyVgNI/sK3A==,type:str]
    last_unencrypted: |+
        ends with empty lines


sops:
    age:
        - recipient: age1dced4txtnkgc396h8zrtl0sy2a3nuzrgt92xavqsshgcyn88c4jqm5clwr
          enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBFN2JhTW9GRG1BcEVkVllr
            b1Zxc1JvNEFpZ3gxS3lxbFNiZm4yM3d1V1ZVCjBDL0RMNUVmdnpJaThSY1BzWWIz
            NDVTWlNURmRXRkRkMlVYc1VzYitvS28KLS0tIHNCMVZrSThBUHhzVW5pOGM0MXRz
            cms0Nzk5RTBNaUhiZzlxNUZuaEdKWE0Kw6+AVtk8KV3hCP/EWH1ONXk442n8rP9K
            civXRsCmizxHpJ+1IXktrLBI8+hbxvGNmwHmafY5oijz54StwhG6Pg==
            -----END AGE ENCRYPTED FILE-----
    lastmodified: "2026-12-21T01:12:20Z"
    mac: ENC[AES256_GCM,data:aoPfnd3B4s2uiQQ+Sz887GXrfevclEU4gcNbcFHHedUCUqCHUkSqSYDWhaiPYgIuh2j+5kZsIAooUUpLd+48oThba+20gEpyGOMcBm2DIkocSfwkbQ0uC6NND1Nl8AdS2juWSRQ0Idy3qefU5Q3UNj2lmRZUav++stNDskhQMXw=,iv:k6ywJ2g5JXLY/fTUqMzbaaKovY4zXqffWBRmB2oYnJk=,tag:R+zvi4Ipjghh+MFDqFxXFg==,type:str]
    unencrypted_suffix: _unencrypted
    version: 3.11.0
