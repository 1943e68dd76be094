kind: secret
meta:
    group: shop
    name: database
spec:
    password: hunter2
    port: 5432
    users:
        - alice
        - bob
