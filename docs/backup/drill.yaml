# A drill each Sunday: restores the newest backup from a bucket, starts a real etcd on it, and throws both away. The Job fails if
# anything is not as it was. Put in your bucket, the Secret with its credentials, and the images that the agents and members have.
# Start it at once: kubectl create job --from=cronjob/etcd-drill etcd-drill-now -n quorate-system
apiVersion: batch/v1
kind: CronJob
metadata:
  name: etcd-drill
  namespace: quorate-system
spec:
  schedule: "0 4 * * 0"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            seccompProfile: {type: RuntimeDefault}
          # The image of etcd stays as its project made it: the program comes from that of quorate.
          initContainers:
            - name: install
              image: ghcr.io/quorate/quorate:latest
              args: [install, /drill/quorate]
              securityContext: &closed
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts: &room
                - {name: drill, mountPath: /drill}
          containers:
            - name: drill
              image: gcr.io/etcd-development/etcd:v3.6.16
              command: [/drill/quorate, snapshot, drill, "s3://backups/main", --etcd, /usr/local/bin/etcd, --output, json]
              env:
                - {name: TMPDIR, value: /drill}
              envFrom:
                - secretRef: {name: backups}
              securityContext: *closed
              volumeMounts: *room
          # Room for the database twice.
          volumes:
            - name: drill
              emptyDir: {sizeLimit: 20Gi}
