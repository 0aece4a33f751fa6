package org.apache.iceberg.rest;

import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import org.apache.iceberg.PartitionKey;
import org.apache.iceberg.Table;
import org.apache.iceberg.data.GenericFileWriterFactory;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.data.InternalRecordWrapper;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.io.FanoutDataWriter;
import org.apache.iceberg.io.OutputFileFactory;

/** The compaction of another engine, with Iceberg's library for Java. */
final class Compaction {
  /** Replaces all data files. The rows are reversed, so that their positions change. Returns false without any rows. */
  static boolean run(Table table) throws IOException {
    var rows = new ArrayList<Record>();
    try (var scan = IcebergGenerics.read(table).build()) {
      scan.forEach(rows::add);
    }
    if (rows.isEmpty()) {
      return false;
    }
    Collections.reverse(rows);
    var names = OutputFileFactory.builderFor(table, 0, 0).build();
    var writers = new GenericFileWriterFactory.Builder(table).build();
    var writer = new FanoutDataWriter<>(writers, names, table.io(), Long.MAX_VALUE);
    try (writer) {
      var partition = new PartitionKey(table.spec(), table.schema());
      var wrapper = new InternalRecordWrapper(table.schema().asStruct());
      for (var row : rows) {
        partition.partition(wrapper.wrap(row));
        writer.write(row, table.spec(), partition);
      }
    }
    // As in Spark, the new files get the sequence number of the snapshot that was read, and the delete files stay.
    var read = table.currentSnapshot();
    var rewrite = table.newRewrite().validateFromSnapshot(read.snapshotId()).dataSequenceNumber(read.sequenceNumber());
    try (var tasks = table.newScan().planFiles()) {
      tasks.forEach(task -> rewrite.deleteFile(task.file()));
    }
    writer.result().dataFiles().forEach(rewrite::addFile);
    rewrite.commit();
    return true;
  }
}
