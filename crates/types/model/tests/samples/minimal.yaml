kind: containers
meta: {group: example, name: busybox}
spec: {image: busybox, tag: 1.37.0, entrypoint: [sh, -c], args: [sleep 1d]}