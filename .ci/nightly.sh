# The stages of .ci/run that run only at night.
# shellcheck shell=bash disable=SC2154 # .ci/run sets $work

# The README's tests also pass for root, without libnftables1 and git, and in sources without a history or links.
stage_zip() (
    is_root || { echo "Not run: the minimal Debian needs root." && return; }
    cp -a "$work/minimal" "$work/bare-root"
    chroot "$work/bare-root" dpkg --purge libnftables1 git
    online git archive --format=zip -o "$work/sources.zip" HEAD
    /usr/bin/python3 -m zipfile -e "$work/sources.zip" "$work/bare"
    minimal=("$PWD/.ci/in-root" "$work/bare-root" "$work/bare" "${minimal[@]:4}")
    as_user=(env PATH=/usr/bin:/bin)
    cd "$work/bare"
    follow_readme "Run the tests" install
    follow_readme "Run the tests" run
    follow_readme "See it work" run
)

# Debian has no Kafka. Three JVMs need both cores, so nothing runs beside them.
stage_kafka() {
    local jars="$work/kafka"
    {
        printf '<project><modelVersion>4.0.0</modelVersion>'
        printf '<groupId>ci</groupId><artifactId>jars</artifactId><version>1</version><dependencies>'
        printf '<dependency><groupId>%s</groupId><artifactId>%s</artifactId><version>%s</version></dependency>' \
            org.apache.kafka kafka_2.13 4.1.0 org.slf4j slf4j-simple 1.7.36
        printf '</dependencies></project>'
    } >"$work/pom.xml"
    mvn -B -q -f "$work/pom.xml" dependency:copy-dependencies -DoutputDirectory="$jars"
    keep_going boxed env SPLITBRAIN_NIGHTLY=1 KAFKA_HOME="$jars" "${pytest[@]}" tests/end_to_end/test_kafka.py
    boxed env KAFKA_HOME="$jars" .venv/bin/splitbrain survey --store=store/survey-kafka --runs=2 kafka
}

# The programs that have only a system file. Without micromamba, the tests of those from conda-forge skip.
stage_programs() {
    local programs="$work/programs"
    online python3 -m venv "$programs"
    online "$programs/bin/pip" install -q matrix-synapse==1.163.2 psycopg2-binary hazelcast-python-client==5.3.0 \
        temporalio==1.38.0 fastapi uvicorn PyMySQL django==5.2.20 valkey==6.2.0
    mvn -B -q dependency:copy -Dartifact=com.hazelcast:hazelcast:5.3.8 -DoutputDirectory="$programs"
    if command -v micromamba >/dev/null; then
        micromamba create -q -y -p "$programs/conda" -c conda-forge seaweedfs=4.18 temporalio-cli \
            minio-server valkey-server >/dev/null
        install "$programs"/conda/bin/{weed,temporal,minio} "$programs/bin"
        ln -s "$programs"/conda/bin/valkey-{server,cli} "$programs/bin" # they need that environment's libraries
    fi
    boxed env SPLITBRAIN_NIGHTLY=1 SPLITBRAIN_PROGRAMS="$programs/bin" HAZELCAST_JAR="$programs/hazelcast-5.3.8.jar" \
        "${pytest[@]}" tests/end_to_end/test_programs.py -k 'not etcd and not dqlite'
}

# These tests need the network.
stage_install() {
    online .venv/bin/pip install -q uv
    online env SPLITBRAIN_NIGHTLY=1 "${pytest[@]}" tests/installation/test_routes.py \
        tests/harness/worlds/ssh/test_upload.py -k 'test_routes or wheels_of_its_own'
}

stage_kernels() {
    boxed env -u SPLITBRAIN_NIGHTLY SPLITBRAIN_COMPARE_KERNELS=1 "${pytest[@]}" -n 2 --dist=loadgroup tests/checkers
}

stage_arm() {
    is_root || { echo "Not run: the machine's root file system needs root." && return; }
    .venv/bin/python tests/harness/worlds/arm_machine.py # while there is a network
    boxed_as_root env SPLITBRAIN_NIGHTLY=1 "${pytest[@]}" \
        tests/harness/worlds/test_arm_machine.py
}

stage_vagrant() {
    is_root || { echo "Not run: the box and libvirt's networks need root." && return; }
    tests/harness/worlds/ssh/vagrant/make-box "$work/box" # while there is a network
    boxed_as_root env SPLITBRAIN_NIGHTLY=1 SPLITBRAIN_VAGRANT_BOX="$work/box" \
        "${pytest[@]}" -s tests/harness/worlds/ssh/vagrant
}
