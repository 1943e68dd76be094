# Everything that a definition can hold.
kind: secret
meta:
    # beside a value
    group: shop
    name: database
spec:
    # above a value
    password: 'correct horse: battery # staple'
    port: 5432
    negative: -7
    mode: 420
    ratio: 0.25
    whole: 1
    enabled: true
    disabled: false
    day: 2020-01-02T00:00:00Z
    version: "1.10"
    word: "yes"
    digits: "0644"
    empty: ""
    nothing: null
    list:
        # a comment that becomes an item
        - first
        # another one
        - - nested
          - key: value
            other: 2
        - []
        - {}
    certificate: |
        -----BEGIN CERTIFICATE-----
        MIIB

        -----END CERTIFICATE-----
    blanks: |+
        ends with empty lines


    folded: one line of two
    unicode: "Grüße, 世界 \U0001F980 \N \L \ttab \"quoted\" \\ back"
    'key: with colon':
        'and # hash': deep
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

---
# A second document.
kind: configuration
spec:
    level: debug
    last_unencrypted: |+
        ends with empty lines


