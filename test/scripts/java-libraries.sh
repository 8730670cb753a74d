#!/usr/bin/env bash
# Usage: java-libraries.sh DIR
# Downloads the newest stable Java libraries, and lists their versions. Each directory in DIR/java is one class path.
set -euo pipefail

java_dir=$(realpath -m "${1:?usage: java-libraries.sh DIR}/java")
document=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../../transport/internal/openapi/openapi.yaml")
# Later releases of this plugin need a newer Maven than that of Debian 12.
versions=org.codehaus.mojo:versions-maven-plugin:2.23.0
copy=org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies
# These runs are too short for the optimizing compiler to pay off.
quick=-XX:TieredStopAtLevel=1

maven() { MAVEN_OPTS="$quick ${MAVEN_OPTS:-}" mvn --batch-mode --quiet "$@"; }

# artifact GROUP NAME [VERSION]
artifact() { echo "<groupId>$1</groupId><artifactId>$2</artifactId>${3:+<version>$3</version>}"; }
dependency() { echo "<dependency>$(artifact "$@")</dependency>"; }

# project NAME XML
project() {
	mkdir "$1"
	echo "<project><modelVersion>4.0.0</modelVersion>$(artifact test "$1" 0)<packaging>pom</packaging>$2</project>" >"$1/pom.xml"
}

for program in mvn javac; do
	if ! command -v "$program" >/dev/null; then
		echo "java-libraries.sh: $program is missing: install Maven and a JDK, on Debian with: apt-get install maven default-jdk-headless" >&2
		exit 1
	fi
done
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# The plugin raises these versions to the newest ones without a suffix such as -RC1.
boot=org.springframework.boot
project lettuce "<dependencies>$(dependency io.lettuce lettuce-core 0)</dependencies>"
project jedis "<dependencies>$(dependency redis.clients jedis 0)</dependencies>"
project generator "<dependencies>$(dependency org.openapitools openapi-generator-cli 0)</dependencies>"
project spring "<parent>$(artifact $boot spring-boot-starter-parent 4.2.0)<relativePath/></parent>
	<dependencies>$(dependency $boot spring-boot-starter-webmvc)$(dependency $boot spring-boot-starter-data-redis)</dependencies>"
project all "<modules>$(printf '<module>../%s</module>' lettuce jedis generator spring)</modules>"
maven --file all --update-snapshots "$versions:update-parent" "$versions:use-latest-releases" '-Dmaven.version.ignore=.*-.*' \
	-DprocessDependencyManagement=false
maven --file all "$copy" -DincludeScope=runtime

# A generated client gets the dependencies that its own pom.xml names.
java "$quick" -jar generator/target/dependency/openapi-generator-cli-*.jar generate \
	-g java -i "$document" -o generated --global-property supportingFiles=pom.xml >/dev/null
maven --file generated "$copy" -DincludeScope=compile

rm -rf "$java_dir"
mkdir -p "$java_dir"
for name in lettuce jedis generator spring generated; do
	mv "$name/target/dependency" "$java_dir/$name"
done
javac -version
basename -s .jar "$java_dir"/{lettuce/lettuce-core,jedis/jedis,generator/openapi-generator-cli,spring/spring-boot}-[0-9]*.jar
