<!-- Strimzi's OAuth classes, with which the client checks compare logins. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent><groupId>millrace</groupId><artifactId>interop</artifactId><version>1</version></parent>
  <artifactId>strimzi-oauth</artifactId>
  <packaging>pom</packaging>
  <dependencies>
    <dependency><groupId>io.strimzi</groupId><artifactId>kafka-oauth-server-plain</artifactId><version>0.18.1</version></dependency>
  </dependencies>
</project>
