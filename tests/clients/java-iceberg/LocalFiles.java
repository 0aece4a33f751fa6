package org.apache.iceberg.rest;

import java.io.File;
import java.util.Map;
import org.apache.iceberg.Files;
import org.apache.iceberg.io.FileIO;
import org.apache.iceberg.io.InputFile;
import org.apache.iceberg.io.OutputFile;

/** The files of a warehouse in a directory, without Hadoop's file system and its checksum files. */
public final class LocalFiles implements FileIO {
  private static File file(String location) {
    return new File(location.replaceFirst("^file:", ""));
  }

  @Override
  public InputFile newInputFile(String location) {
    return Files.localInput(file(location));
  }

  @Override
  public OutputFile newOutputFile(String location) {
    return Files.localOutput(file(location));
  }

  @Override
  public void deleteFile(String location) {
    file(location).delete();
  }

  @Override
  public Map<String, String> properties() {
    return Map.of();
  }
}
