<!-- Prometheus' JMX exporter, with which the client checks compare the metrics. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>millrace</groupId>
    <artifactId>interop</artifactId>
    <version>1</version>
  </parent>
  <artifactId>jmx-exporter</artifactId>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>io.prometheus.jmx</groupId>
      <artifactId>jmx_prometheus_javaagent</artifactId>
      <version>${exporter.version}</version>
    </dependency>
  </dependencies>
</project>
