"""Classifies each key of pods, their controllers, Services and claims as harmless, replaced or refused.

A table has the keys of one of the API's models. A key is harmless if all that it holds acts only within the
run. A key that no table knows is passed on with a note.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple


@dataclass(frozen=True)
class Replaced:
    """A key that is dropped, so that its default applies, unless its value is harmless."""

    note: str | None
    """What follows the object's name in a note, if one is needed. `{}` stands for the key."""
    is_harmless: Callable[[Any], object] = lambda value: not value


@dataclass(frozen=True)
class Refused:
    """A key that ends the set-up, unless its value is harmless."""

    why: str
    is_harmless: Callable[[Any], object] = lambda value: not value
    can_be_shared: bool = False


@dataclass(frozen=True)
class Table:
    """The keys of a mapping, or of each mapping in a list."""

    harmless: str
    """Separated by spaces."""
    rules: Mapping[str, Replaced | Refused | Table] = field(default_factory=dict)
    noun: str | None = None
    """What messages call a mapping that has a name."""
    unknown: Refused | None = None


class Finding(NamedTuple):
    """A key that is not harmless. An unknown one has no rule."""

    rule: Replaced | Refused | None
    key: str
    description: str


def apply_table(table: Table, value: Any, owner: str = "") -> Iterator[Finding]:
    """Drop the replaced keys from `value`, and yield each key that is not harmless."""
    harmless = table.harmless.split()
    for mapping in value if isinstance(value, list) else [value]:
        of = f" of the {table.noun} {mapping.get('name')}" if table.noun else owner
        for key, one in [*mapping.items()]:
            rule = table.rules.get(key, table.unknown)
            if isinstance(rule, Table):
                yield from apply_table(rule, one, of)
            elif key not in harmless and (rule is None or not rule.is_harmless(one)):
                if isinstance(rule, Replaced):
                    del mapping[key]
                shown = f": {_format_value(one)}" if isinstance(rule, Refused) and rule.can_be_shared else ""
                yield Finding(rule, key, f"`{key}{shown.removesuffix(': True')}`{of}")


def _format_value(value: Any) -> str:
    if isinstance(value, dict):
        return f"{{{', '.join(f'{key}: {_format_value(one)}' for key, one in value.items())}}}"
    return f"[{', '.join(map(_format_value, value))}]" if isinstance(value, list) else str(value)


def _refuse_privilege(is_harmless: Callable[[Any], object] = lambda value: not value) -> Refused:
    return Refused("can affect the pod's machine", is_harmless, can_be_shared=True)


def _never(value: Any) -> bool:
    return False


# --- Privileges. Pod Security is off in a run's namespace, so these rules stand in for its level `baseline`.

_CAPABILITIES = {
    *("AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE"),
    *("SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"),
    *("NET_ADMIN", "NET_RAW", "IPC_LOCK", "SYS_PTRACE"),
}
"""Those of `baseline`, and four that act within the pod."""
_SYSCTLS = {
    "kernel.shm_rmid_forced",
    *(f"net.ipv4.ip_{name}" for name in ("local_port_range", "local_reserved_ports")),
    *("net.ipv4.ip_unprivileged_port_start", "net.ipv4.ping_group_range"),
    *(f"net.ipv4.tcp_keepalive_{name}" for name in ("time", "intvl", "probes")),
    *(f"net.ipv4.tcp_{name}" for name in ("syncookies", "fin_timeout", "rmem", "wmem")),
    *("net.ipv4.tcp_slow_start_after_idle", "net.ipv4.tcp_notsent_lowat"),
}
_SELINUX_TYPES = ("", "container_t", "container_init_t", "container_kvm_t", "container_engine_t")

_PROFILE = _refuse_privilege(lambda profile: profile.get("type") != "Unconfined")
_CONFINEMENT: Mapping[str, Refused | Table] = {
    "appArmorProfile": _PROFILE,
    "seccompProfile": _PROFILE,
    "seLinuxOptions": _refuse_privilege(
        lambda label: label.get("type", "") in _SELINUX_TYPES and not (label.get("user") or label.get("role"))
    ),
    "windowsOptions": Table(
        "gmsaCredentialSpec gmsaCredentialSpecName runAsUserName", {"hostProcess": _refuse_privilege()}
    ),
}
_CONTAINER_SECURITY = Table(
    "allowPrivilegeEscalation readOnlyRootFilesystem runAsGroup runAsNonRoot runAsUser",
    {
        **_CONFINEMENT,
        "capabilities": _refuse_privilege(
            lambda sets: {one.upper().removeprefix("CAP_") for one in sets.get("add", ())} <= _CAPABILITIES
        ),
        "privileged": _refuse_privilege(),
        "procMount": _refuse_privilege(lambda kind: kind == "Default"),
    },
)
_POD_SECURITY = Table(
    "fsGroup fsGroupChangePolicy runAsGroup runAsNonRoot runAsUser seLinuxChangePolicy supplementalGroups "
    "supplementalGroupsPolicy",
    {
        **_CONFINEMENT,
        "sysctls": _refuse_privilege(
            lambda given: {one["name"].replace("/", ".") for one in given} <= _SYSCTLS
        ),
    },
)

# --- Containers

_HOST = Refused("makes the kubelet connect to another host", can_be_shared=True)
_ACTIONS = {
    "httpGet": Table("httpHeaders path port protocol scheme", {"host": _HOST}),
    "tcpSocket": Table("port", {"host": _HOST}),
}
_PROBE = Table(
    "exec failureThreshold grpc initialDelaySeconds periodSeconds successThreshold "
    "terminationGracePeriodSeconds timeoutSeconds",
    _ACTIONS,
)
_HANDLER = Table("exec sleep", _ACTIONS)
_CONTAINER_KEYS = (
    "args command env envFrom image imagePullPolicy name resizePolicy resources restartPolicy "
    "restartPolicyRules stdin stdinOnce terminationMessagePath terminationMessagePolicy tty volumeDevices "
    "workingDir"
)
_CONTAINER_RULES = {
    **dict.fromkeys(("livenessProbe", "readinessProbe", "startupProbe"), _PROBE),
    "lifecycle": Table("stopSignal", {"postStart": _HANDLER, "preStop": _HANDLER}),
    "ports": Table(
        "containerPort hostIP name protocol", {"hostPort": Refused("takes a port of its machine")}
    ),
    "securityContext": _CONTAINER_SECURITY,
    "volumeMounts": Table(
        "bindMountOptions mountPath name readOnly recursiveReadOnly subPath subPathExpr",
        {"mountPropagation": _refuse_privilege(lambda mode: mode != "Bidirectional")},
    ),
}

# --- Volumes

_METADATA = Table(
    "annotations creationTimestamp generateName labels name namespace",  # see `labels`
    {
        "finalizers": Replaced("runs without {}: another program would have to release the object"),
        "ownerReferences": Replaced("runs without {}: the owner is not in the run"),
        **dict.fromkeys(
            ("deletionGracePeriodSeconds", "deletionTimestamp", "generation", "managedFields"), Replaced(None)
        ),
        **dict.fromkeys(("resourceVersion", "selfLink", "uid"), Replaced(None)),
    },
)


def _describe_object(spec: Table) -> Table:
    return Table("apiVersion kind status", {"metadata": _METADATA, "spec": spec})


_CLAIM_SPEC = Table(
    "accessModes dataSource dataSourceRef resources volumeAttributesClassName volumeMode",
    {
        "selector": Refused("takes an existing volume", _never),
        "storageClassName": Refused("is an empty storage class, which takes an existing volume", bool),
        "volumeName": Refused("takes an existing volume"),
    },
)
_OUTSIDE_VOLUME = Refused("has data outside the namespace, unlike a claim or `emptyDir`", _never)
_OUTSIDE_VOLUMES = (
    "awsElasticBlockStore azureDisk azureFile cephfs cinder csi fc flexVolume flocker gcePersistentDisk "
    "gitRepo glusterfs hostPath iscsi nfs photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos "
    "vsphereVolume"
)
_VOLUME = Table(
    "configMap downwardAPI emptyDir image name persistentVolumeClaim projected secret",
    {
        **dict.fromkeys(_OUTSIDE_VOLUMES.split(), _OUTSIDE_VOLUME),
        "ephemeral": Table(
            "", {"volumeClaimTemplate": Table("", {"metadata": _METADATA, "spec": _CLAIM_SPEC})}
        ),
    },
    noun="volume",
    unknown=_OUTSIDE_VOLUME,
)

# --- Pods

_REPELLING = Replaced("runs without {}: it can keep other namespaces' pods off a machine", _never)
_ANTI_AFFINITY = Table(
    "preferredDuringSchedulingIgnoredDuringExecution",
    {
        "requiredDuringSchedulingIgnoredDuringExecution": Table(
            "labelSelector matchLabelKeys mismatchLabelKeys topologyKey",
            {"namespaces": _REPELLING, "namespaceSelector": _REPELLING},
        )
    },
)
_OUTSIDE_CONTROLLER = Replaced("runs without {}: it involves a controller outside the run")
_POD = Table(
    "activeDeadlineSeconds automountServiceAccountToken dnsConfig dnsPolicy enableServiceLinks hostAliases "
    "hostUsers hostname hostnameOverride imagePullSecrets nodeName nodeSelector os overhead resources "
    "restartPolicy runtimeClassName schedulerName serviceAccount serviceAccountName setHostnameAsFQDN "
    "shareProcessNamespace subdomain terminationGracePeriodSeconds tolerations topologySpreadConstraints",
    {
        "affinity": Table("nodeAffinity podAffinity", {"podAntiAffinity": _ANTI_AFFINITY}),
        "containers": Table(_CONTAINER_KEYS, _CONTAINER_RULES, "container"),
        "initContainers": Table(_CONTAINER_KEYS, _CONTAINER_RULES, "init container"),
        "ephemeralContainers": Refused("cannot be part of a new pod"),
        "resourceClaims": Refused("needs objects that a run does not create"),
        "securityContext": _POD_SECURITY,
        "volumes": _VOLUME,
        **dict.fromkeys(
            ("hostIPC", "hostNetwork", "hostPID"), Refused("lets faults hit the pod's whole machine")
        ),
        **dict.fromkeys(
            ("preemptionPolicy", "priority", "priorityClassName"),
            Replaced("runs without {}: priorities can evict other pods"),
        ),
        **dict.fromkeys(
            ("evictionResponders", "readinessGates", "schedulingGates", "schedulingGroup"),
            _OUTSIDE_CONTROLLER,
        ),
    },
)
_TEMPLATE = Table("", {"metadata": _METADATA, "spec": _POD})

# --- Objects

_INTERNAL = "is reachable only within the cluster"
_SERVICE = Table(
    "clusterIP clusterIPs externalName internalTrafficPolicy ipFamilies ipFamilyPolicy "
    "publishNotReadyAddresses selector sessionAffinity sessionAffinityConfig trafficDistribution",
    {
        "type": Replaced(_INTERNAL, lambda kind: kind in ("ClusterIP", "ExternalName")),
        "externalIPs": Replaced(_INTERNAL),
        "ports": Table("appProtocol name port protocol targetPort", {"nodePort": Replaced(None)}),
        **dict.fromkeys(
            (
                *("allocateLoadBalancerNodePorts", "externalTrafficPolicy", "healthCheckNodePort"),
                *("loadBalancerClass", "loadBalancerIP", "loadBalancerSourceRanges"),
            ),
            Replaced(None, _never),
        ),
    },
)
_CONTROLLER_KEYS = "minReadySeconds replicas revisionHistoryLimit selector"
_STATEFUL_SET = Table(
    f"{_CONTROLLER_KEYS} ordinals persistentVolumeClaimRetentionPolicy podManagementPolicy serviceName "
    "updateStrategy",
    {"template": _TEMPLATE, "volumeClaimTemplates": _describe_object(_CLAIM_SPEC)},
)
_DEPLOYMENT = Table(f"{_CONTROLLER_KEYS} paused progressDeadlineSeconds strategy", {"template": _TEMPLATE})
_JOB = Table(
    "activeDeadlineSeconds backoffLimit backoffLimitPerIndex completionMode completions manualSelector "
    "maxFailedIndexes parallelism podFailurePolicy podReplacementPolicy scheduling selector successPolicy "
    "suspend",
    {
        "managedBy": _OUTSIDE_CONTROLLER,
        "template": _TEMPLATE,
        "ttlSecondsAfterFinished": Replaced(None, _never),  # the run needs the Job's result and logs
    },
)

OBJECTS = {
    "Deployment": _describe_object(_DEPLOYMENT),
    "Job": _describe_object(_JOB),
    "PersistentVolumeClaim": _describe_object(_CLAIM_SPEC),
    "Service": _describe_object(_SERVICE),
    "StatefulSet": _describe_object(_STATEFUL_SET),
}


def classify_keys(one: Any) -> Iterator[Finding]:
    """Apply the table of an object's kind. The other kinds act only within their namespace."""
    if one["kind"] in OBJECTS:
        return apply_table(OBJECTS[one["kind"]], one)
    return apply_table(_METADATA, one["metadata"])
