# The pods of lifecycle.rs.
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {colour: red, size: large}
---
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: sesame}
---
apiVersion: v1
kind: Pod
metadata: {name: variables}
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sh, -c, 'echo "$0|$1|$APP_size|$APP_colour|$PASSWORD|$MEMORY|$HOSTNAME|$KUBERNETES_SERVICE_PORT|$PWD"']
      args: [$(GREETING), $$(GREETING)]
      workingDir: /tmp
      envFrom: [{prefix: APP_, configMapRef: {name: settings}}]
      env:
        - {name: APP_colour, value: blue}
        - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: GREETING, value: $(NODE) $(UNKNOWN)}
        - {name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}
        - {name: MEMORY, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}
      resources: {limits: {memory: 32Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: defaults}
spec:
  restartPolicy: Never
  securityContext: {runAsUser: 1000}
  hostAliases: [{ip: 192.0.2.7, hostnames: [alias]}]
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sh, -c, 'ulimit -n; cat /proc/self/oom_score_adj /etc/hosts; printf %5000s | tr " " x >/dev/termination-log']
---
apiVersion: v1
kind: Pod
metadata: {name: volumes, labels: {tier: one}}
spec:
  securityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 2000, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sleep, infinity]
      securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts:
        - {name: settings, mountPath: /settings}
        - {name: settings, mountPath: /fixed, subPath: colour}
        - {name: login, mountPath: /login}
        - {name: labels, mountPath: /pod}
        - {name: memory, mountPath: /memory}
  volumes:
    - {name: settings, configMap: {name: settings}}
    - {name: login, secret: {secretName: login, defaultMode: 0400}}
    - {name: labels, downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}}
    - {name: memory, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: ordered}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      initContainers:
        - name: init
          image: localhost/busybox:debian
          command: [sh, -c, 'sleep 0.3; echo init >>/out/ordered']
          volumeMounts: [{name: out, mountPath: /out}]
        - name: sidecar
          image: localhost/busybox:debian
          restartPolicy: Always
          command: [sh, -c, 'trap "echo sidecar stopped >>/out/ordered; exit" TERM; sleep 0.3; echo sidecar >>/out/ordered; sleep infinity & wait']
          startupProbe: {exec: {command: [grep, sidecar, /out/ordered]}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 90}
          volumeMounts: [{name: out, mountPath: /out}]
      containers:
        - name: main
          image: localhost/busybox:debian
          command: [sh, -c, 'echo main >>/out/ordered']
          volumeMounts: [{name: out, mountPath: /out}]
      volumes: [{name: out, hostPath: {path: /run/out, type: DirectoryOrCreate}}]
---
apiVersion: v1
kind: Pod
metadata: {name: probed}
spec:
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sh, -c, 'trap exit TERM; httpd -p 8080 -h /tmp; sleep infinity & wait']
      ports: [{name: http, containerPort: 8080}]
      readinessProbe: {httpGet: {port: http, path: /ready}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 1}
      livenessProbe: {exec: {command: [test, "!", -e, /tmp/dead]}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: hooked}
spec:
  terminationGracePeriodSeconds: 600
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sh, -c, 'trap "echo TERM >>/out/hooked; exit" TERM; touch /tmp/trapped; sleep infinity & wait']
      lifecycle:
        postStart: {exec: {command: [sh, -c, 'until [ -e /tmp/trapped ]; do sleep 0.1; done; echo postStart >>/out/hooked']}}
        preStop: {exec: {command: [sh, -c, 'sleep 0.3; echo preStop >>/out/hooked']}}
      volumeMounts: [{name: out, mountPath: /out}]
  volumes: [{name: out, hostPath: {path: /run/out, type: DirectoryOrCreate}}]
---
apiVersion: v1
kind: Pod
metadata: {name: deaf, finalizers: [example.com/kept]}
spec:
  terminationGracePeriodSeconds: 2
  containers: [{name: main, image: "localhost/busybox:debian", command: [sleep, infinity]}]
---
apiVersion: v1
kind: Pod
metadata: {name: crashing}
spec:
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sh, -c, 'echo no database; exit 9']
      terminationMessagePolicy: FallbackToLogsOnError
---
apiVersion: v1
kind: Pod
metadata: {name: restarting}
spec:
  restartPolicy: Never
  volumes: [{name: shared, emptyDir: {}}]
  initContainers:
    - name: init
      image: localhost/busybox:debian
      command: [sh, -c, 'echo init >>/shared/log']
      volumeMounts: [{name: shared, mountPath: /shared}]
    - name: watcher
      image: localhost/busybox:debian
      command: [sh, -c, 'until rm /shared/restart; do sleep 1; done; exit 42']
      volumeMounts: [{name: shared, mountPath: /shared}]
      restartPolicy: Always
      restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [42]}}]
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sh, -c, 'echo main >>/shared/log; sleep infinity']
      volumeMounts: [{name: shared, mountPath: /shared}]
    - {name: done, image: "localhost/busybox:debian", command: ["true"]}
