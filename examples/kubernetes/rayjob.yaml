# A build on Kubernetes, for KubeRay 1.7. It has not been tested on a cluster; see docs/guides/cluster.md.
apiVersion: ray.io/v1
kind: RayJob
metadata:
  name: talks
spec:
  entrypoint: faceloom build s3://footage/talks --out /shared/talks --set storage.scratch=/scratch
  backoffLimit: 2                       # each retry gets a new cluster, and the build resumes
  shutdownAfterJobFinishes: true
  rayClusterSpec:
    rayVersion: "2.61.0"                # must match the version in the image
    authOptions: {mode: token}          # KubeRay makes a Secret with a token, and gives it to all pods
    headGroupSpec:
      rayStartParams: {num-cpus: "0"}   # keeps workers off the head, which runs the driver
      template:
        spec:
          securityContext: &user        # the same in all pods, so that they can replace each other's files
            {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch}
          containers:
            - name: ray
              image: &image YOUR_IMAGE
              resources:
                limits: {cpu: "4", memory: 16Gi}
              envFrom: &keys
                - secretRef: {name: faceloom-storage}
              env: &variables
                - {name: XDG_CACHE_HOME, value: /shared/cache}   # all pods share the downloaded models
              volumeMounts: &mounts
                - {name: shared, mountPath: /shared}
                - {name: scratch, mountPath: /scratch}
          volumes: &volumes
            - name: shared
              persistentVolumeClaim: {claimName: faceloom-shared}
            - name: scratch             # copies of remote footage, on the node's own disk
              emptyDir: {}
    workerGroupSpecs:
      - groupName: workers
        replicas: 4
        minReplicas: 4
        maxReplicas: 4
        template:
          spec:
            securityContext: *user
            containers:
              - name: ray
                image: *image
                resources:
                  limits: {cpu: "16", memory: 96Gi}   # for a GPU, add nvidia.com/gpu: 1
                envFrom: *keys
                env: *variables
                volumeMounts: *mounts
            volumes: *volumes
