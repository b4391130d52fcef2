x-recorder: &recorder
  build: {target: plain}
  environment: {VALUE: value-1}
  volumes: [records:/records]

services:
  default: {<<: *recorder, command: default}
  image: {<<: *recorder, command: image, build: .}
  stated: {<<: *recorder, command: stated, build: ., stop_signal: SIGHUP, stop_grace_period: 4s}
  init: {<<: *recorder, command: init, init: true}

volumes: {records: {}}
