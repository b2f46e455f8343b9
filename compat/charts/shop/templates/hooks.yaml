{{- $certificate := genSelfSignedCert "shop.test" nil (list "shop.test") 30 }}
apiVersion: v1
kind: Secret
metadata:
  name: ingress
  annotations: {helm.sh/hook: pre-install}
type: kubernetes.io/tls
data:
  tls.crt: {{ $certificate.Cert | b64enc }}
  tls.key: {{ $certificate.Key | b64enc }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  annotations: {helm.sh/hook: "post-install,pre-upgrade", helm.sh/hook-delete-policy: hook-succeeded}
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: migrate
          image: localhost/postgres:debian
          command:
            - psql
            - --host=postgres
            - --command=create table if not exists hooks (name text primary key)
            - --command=insert into hooks values ('{{ .Release.IsInstall | ternary "install" "upgrade" }}') on conflict do nothing
