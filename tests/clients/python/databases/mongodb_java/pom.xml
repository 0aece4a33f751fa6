<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>millrace</groupId>
  <artifactId>mongodb-java</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <!-- The library with which Debezium writes the JSON of keys and documents. -->
  <dependencies>
    <dependency>
      <groupId>org.mongodb</groupId>
      <artifactId>bson</artifactId>
      <version>5.17.0</version>
    </dependency>
  </dependencies>
</project>
