serviceAccountName: "$account"
containers:
  - name: app
    image: YOUR_IMAGE
    command:
      - sh
      - -c
      - |
        export CONCLAVE_ADDR='$addresses' CONCLAVE_LOGIN_PATH=$login_mount
        export CONCLAVE_ROLE=$role CONCLAVE_JWT_FILE=/var/run/conclave/token
        # For a cluster with its own certificate authority: export CONCLAVE_CACERT=FILE
        exec conclave run -- YOUR_COMMAND
    env:
      - {name: XDG_CACHE_HOME, value: /var/cache/conclave}
    volumeMounts:
      - {name: conclave, mountPath: /var/run/conclave}
      - {name: conclave-cache, mountPath: /var/cache/conclave}
volumes:
  - name: conclave
    projected:
      sources:
        - serviceAccountToken: {path: token, audience: $role}
  # For a start during an outage. A new pod finds it only on a volume that outlives the old one.
  - {name: conclave-cache, emptyDir: {medium: Memory}}
