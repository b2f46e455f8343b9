{{- $ca := genCA "extension" 30 }}
{{- $host := printf "extension.%s.svc" .Release.Namespace }}
{{- $certificate := genSignedCert $host nil (list $host) 30 $ca }}
apiVersion: v1
kind: Secret
metadata: {name: extension}
data:
  tls.crt: {{ $certificate.Cert | b64enc }}
  tls.key: {{ $certificate.Key | b64enc }}
stringData:
  nginx.conf: |
    pid /tmp/nginx.pid;
    error_log /dev/stderr warn;
    events {}
    http {
      access_log /dev/stdout;
      default_type application/json;
      server {
        listen 8443 ssl;
        ssl_certificate /files/tls.crt;
        ssl_certificate_key /files/tls.key;
        location /cgi-bin/ { proxy_pass http://127.0.0.1:8080; }
        location = /apis/brush.test/v1 {
          return 200 '{"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "brush.test/v1", "resources":
            [{"name": "brushes", "singularName": "brush", "namespaced": false, "kind": "Brush", "verbs": ["list"]}]}';
        }
        location = /apis/brush.test/v1/brushes {
          return 200 '{"kind": "BrushList", "apiVersion": "brush.test/v1", "items": [{"note": "for $http_x_remote_user"}]}';
        }
      }
      server {
        listen 127.0.0.1:8081;
        location / {
          proxy_pass https://kubernetes.default.svc;
          proxy_http_version 1.1;
          proxy_ssl_protocols TLSv1.2 TLSv1.3;
          proxy_ssl_verify on;
          proxy_ssl_trusted_certificate /var/run/secrets/kubernetes.io/serviceaccount/ca.crt;
        }
      }
    }
  # Both answer with the request itself, edited into a response, which so has the request's uid.
  admit: |
    #!/bin/sh
    review=$(head -c "$CONTENT_LENGTH")
    case $review in *brown*) verdict='false,"status":{"message":"no brown"}' ;; *) verdict=true ;; esac
    printf 'Content-Type: application/json\r\n\r\n'
    printf %s "$review" | sed "s/\"request\":{/\"response\":{\"allowed\":$verdict,/"
  convert: |
    #!/bin/sh
    review=$(head -c "$CONTENT_LENGTH")
    case $review in *'"desiredAPIVersion":"paint.test/v2"'*) to=v2 field=color ;; *) to=v1 field=colour ;; esac
    printf 'Content-Type: application/json\r\n\r\n'
    printf %s "$review" | sed -E -e 's/"request":\{/"response":{"result":{"status":"Success"},/' \
      -e 's/"objects":/"convertedObjects":/' -e "s,\"paint.test/v.\",\"paint.test/$to\",g; s/\"colou?r\":/\"$field\":/g"
---
apiVersion: v1
kind: Pod
metadata: {name: extension, labels: {app: extension}}
spec:
  containers:
    - name: nginx
      image: localhost/nginx:debian
      command:
        - sh
        - -c
        - |
          mkdir -p /tmp/www/cgi-bin && cp /files/admit /files/convert /tmp/www/cgi-bin && httpd -p 127.0.0.1:8080 -h /tmp/www
          exec nginx -c /files/nginx.conf -g 'daemon off;'
      readinessProbe: {tcpSocket: {port: 8443}, periodSeconds: 2, timeoutSeconds: 20}
      volumeMounts: [{name: files, mountPath: /files}]
  volumes: [{name: files, secret: {secretName: extension, defaultMode: 0700}}]
---
apiVersion: v1
kind: Service
metadata: {name: extension}
spec: {selector: {app: extension}, ports: [{port: 443, targetPort: 8443}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: extension}
webhooks:
  - name: admit.paint.test
    admissionReviewVersions: [v1]
    sideEffects: None
    rules: [{apiGroups: [paint.test], apiVersions: [v1], operations: [CREATE], resources: [paints]}]
    clientConfig:
      caBundle: {{ $ca.Cert | b64enc }}
      service: {namespace: {{ .Release.Namespace }}, name: extension, path: /cgi-bin/admit}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: paints.paint.test}
spec:
  group: paint.test
  scope: Cluster
  names: {kind: Paint, plural: paints}
  versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {colour: {type: string}}}}}
    - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object, properties: {color: {type: string}}}}}
  conversion:
    strategy: Webhook
    webhook:
      conversionReviewVersions: [v1]
      clientConfig:
        caBundle: {{ $ca.Cert | b64enc }}
        service: {namespace: {{ .Release.Namespace }}, name: extension, path: /cgi-bin/convert}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.brush.test}
spec:
  group: brush.test
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  caBundle: {{ $ca.Cert | b64enc }}
  service: {namespace: {{ .Release.Namespace }}, name: extension}
