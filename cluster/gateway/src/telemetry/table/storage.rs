//! The figures of the log, the index, scrubbing, the cache's disk tier and the save file.

use crate::telemetry::figure::Source::{Latency, Lines, Number, Optional, Samples, Text};
use crate::telemetry::figure::{Figure, field, unnamed};
use crate::telemetry::info;

#[rustfmt::skip] // One line for the source, and one for the metric.
pub(super) const LOG: &[Figure] = &[
    field("log_bytes", Number(|it| it.status.log_bytes))
        .gauge("evenkeel_log_size_bytes", "The size of the log's segments."),
    field("log_segments", Number(|it| it.status.log_segments))
        .gauge("evenkeel_log_segments", "Segments of the log, including free ones."),
    field("log_segments_free", Number(|it| it.status.log_segments_free))
        .gauge("evenkeel_log_segments_free", "Segments that are free for reuse."),
    field("log_live_bytes", Number(|it| it.status.log_live_bytes))
        .gauge("evenkeel_log_live_bytes", "Bytes of the log that the index refers to."),
    field("log_room_bytes", Optional(|it| info::log_free_bytes(it.status)))
        .gauge("evenkeel_log_free_bytes", "Bytes that can still be written to the log. Absent if no limit is known."),
    unnamed(Optional(|it| it.log_capacity_bytes))
        .gauge("evenkeel_log_capacity_bytes", "The size to which `storage.disk_bytes_max` and the device let the log grow. Absent if neither is known."),
    unnamed(Number(|it| it.log_cached_bytes))
        .gauge("evenkeel_log_cached_bytes", "The part of the live bytes that belongs to caches on disk."),
    field("compaction_bytes", Number(|it| it.status.compaction_bytes))
        .counter("evenkeel_compaction_copied_bytes_total", "Bytes copied by compaction."),
    field("checkpoints", Number(|it| it.status.checkpoints))
        .counter("evenkeel_checkpoints_total", "Completed checkpoints."),
    field("checkpoint_bytes", Number(|it| it.status.checkpoint_bytes))
        .counter("evenkeel_checkpoint_written_bytes_total", "Bytes of index pages written by checkpoints."),
    field("full_refusals", Number(|it| it.status.full_refusals))
        .counter("evenkeel_disk_full_refusals_total", "Writes rejected because the log was full."),
    field("room_waits", Number(|it| it.status.room_waits))
        .counter("evenkeel_compaction_waits_total", "Write attempts that waited for compaction to free space."),
    field("memory_refusals", Number(|it| it.status.memory_refusals))
        .counter("evenkeel_memory_full_refusals_total", "Writes rejected because the keys of a durable keyspace exceeded its memory budget."),
    field("index_bytes", Number(|it| it.status.key_spill.index_bytes))
        .gauge("evenkeel_index_bytes", "Memory used by the index of the default keyspace."),
    field("shelved_keys", Number(|it| it.status.key_spill.keys))
        .gauge("evenkeel_spilled_keys", "Keys spilled to disk."),
    field("shelves_left", Number(|it| it.status.key_spill.free_entries))
        .gauge("evenkeel_spill_table_free_entries", "Free entries in the spill table."),
    field("shelved_record_reads", Number(|it| it.status.key_spill.record_reads))
        .counter("evenkeel_spill_record_reads_total", "Disk reads that reloaded individual spilled keys."),
    field("shelved_strangers", Number(|it| it.status.key_spill.false_positives))
        .counter("evenkeel_spill_false_positives_total", "Reloaded keys that were not the requested key."),
    field("shelved_bucket_reads", Number(|it| it.status.key_spill.bucket_reads))
        .counter("evenkeel_spill_bucket_reads_total", "Reloads of all spilled keys in one part of the index."),
    field("shelved_stalls", Number(|it| it.status.key_spill.stalls))
        .counter("evenkeel_spill_stalls_total", "Times that a committed write had to wait for a spilled key."),
    field("flushes", Number(|it| it.status.flushes))
        .counter("evenkeel_fsyncs_total", "Disk flushes of the log."),
    field("device_reads", Number(|it| it.status.device_reads))
        .counter("evenkeel_disk_reads_total", "Disk reads of the log, excluding recovery."),
    unnamed(Samples(|family, it| family.histogram(&[], &it.node.flush_latency)))
        .histogram("evenkeel_fsync_duration_seconds", "The time to write and flush one group commit."),
    field("commit_us", Latency(|it| it.status.commit_us, |it| &it.commit_latency))
        .histogram("evenkeel_commit_duration_seconds", "The time from an append to the log until it is durable on this node, including queueing."),
    field("device_read_us", Latency(|it| it.status.device_read_us, |it| &it.read_latency))
        .histogram("evenkeel_disk_read_duration_seconds", "The time of a disk read, including queueing."),
    field("log_payload_bytes", Number(|it| it.status.log_payload_bytes))
        .counter("evenkeel_log_payload_bytes_total", "Payload bytes appended to the log, before compression."),
    field("log_stored_bytes", Number(|it| it.status.log_stored_bytes))
        .counter("evenkeel_log_stored_bytes_total", "Payload bytes appended to the log, after compression."),
    field("log_compressed", Number(|it| it.status.log_compressed))
        .counter("evenkeel_log_compressed_payloads_total", "Payloads stored compressed."),
    field("log_compressed_in_vain", Number(|it| it.status.log_incompressible))
        .counter("evenkeel_log_incompressible_payloads_total", "Payloads that were found incompressible."),
    field("log_encrypted", Number(|it| (!it.status.log_encryption_key.is_empty()).into()))
        .gauge("evenkeel_log_encrypted", "1 if the data directory is encrypted."),
    unnamed(Lines(info::encryption_key)),
    field("disk_backend", Text(|it| it.status.disk_backend.clone())),
];

#[rustfmt::skip]
pub(super) const SCRUB: &[Figure] = &[
    field("damaged_reads", Number(|it| it.status.damaged_reads))
        .counter("evenkeel_corrupt_reads_total", "Reads that found a corrupt value."),
    field("scrub_running", Number(|it| it.status.scrub.is_running.into()))
        .gauge("evenkeel_scrub_running", "1 while a scrub pass is in progress."),
    field("scrub_bytes_read", Number(|it| it.status.scrub.bytes_read))
        .gauge("evenkeel_scrub_pass_read_bytes", "Bytes read by the current or last scrub pass."),
    field("scrub_bytes", Number(|it| it.status.scrub.bytes))
        .gauge("evenkeel_scrub_pass_size_bytes", "The approximate number of bytes that the current or last scrub pass covers."),
    field("scrub_passes", Number(|it| it.status.scrub.passes))
        .counter("evenkeel_scrub_passes_total", "Completed scrub passes."),
    field("scrub_ended_ms", Number(|it| it.status.scrub.ended_ms))
        .gauge("evenkeel_scrub_end_timestamp_seconds", "When the last scrub pass ended, in Unix seconds; 0 if none has.").milliseconds(),
    field("scrub_asked", Number(|it| it.status.scrub.asked)),
    field("scrub_answered", Number(|it| it.status.scrub.answered)),
    field("scrub_damaged", Number(|it| it.status.scrub.damaged))
        .counter("evenkeel_scrub_corrupt_values_total", "Corrupt values that scrubbing found."),
    field("scrub_mended", Number(|it| it.status.scrub.repaired))
        .counter("evenkeel_scrub_repaired_values_total", "Corrupt values that were repaired."),
    field("scrub_left", Number(|it| it.status.scrub.left))
        .gauge("evenkeel_scrub_unrepaired_values", "Corrupt values that no replica has supplied yet."),
    field("scrub_detours", Number(|it| it.status.scrub.repair_checkpoints))
        .counter("evenkeel_scrub_checkpoints_total", "Checkpoints taken so that recovery skips a corrupt range."),
];

#[rustfmt::skip]
pub(super) const CACHE_DISK: &[Figure] = &[
    field("cache_disk_on", Optional(|it| Some(it.status.cache_disk?.is_on.into())))
        .gauge("evenkeel_cache_disk_enabled", "1 if the disk tier is in use; 0 during its startup scan and after a failed write."),
    field("cache_disk_keys", Optional(|it| Some(it.status.cache_disk?.keys)))
        .gauge("evenkeel_cache_disk_keys", "Keys in the disk tier."),
    field("cache_disk_keys_at_start", Optional(|it| Some(it.status.cache_disk?.keys_at_start)))
        .gauge("evenkeel_cache_disk_recovered_keys", "Keys that the disk tier recovered at startup."),
    field("cache_disk_bytes", Optional(|it| Some(it.status.cache_disk?.disk_bytes)))
        .gauge("evenkeel_cache_disk_used_bytes", "Disk space that the disk tier uses."),
    field("cache_disk_bytes_max", Optional(|it| Some(it.status.cache_disk?.disk_bytes_max)))
        .gauge("evenkeel_cache_disk_limit_bytes", "The limit on the disk tier's space."),
    field("cache_disk_memory_bytes", Optional(|it| Some(it.status.cache_disk?.memory_bytes)))
        .gauge("evenkeel_cache_disk_memory_bytes", "Memory used for the disk tier's index, admission history and write buffers."),
    field("cache_disk_hits", Optional(|it| Some(it.status.cache_disk?.hits)))
        .counter("evenkeel_cache_disk_hits_total", "Values found in the disk tier."),
    field("cache_disk_strangers", Optional(|it| Some(it.status.cache_disk?.false_positives)))
        .counter("evenkeel_cache_disk_false_positives_total", "Reads of the disk tier that found another key's value, or one that was just removed."),
    field("cache_disk_damaged", Optional(|it| Some(it.status.cache_disk?.damaged)))
        .counter("evenkeel_cache_disk_corrupt_reads_total", "Reads of the disk tier that found corruption and became misses."),
    field("cache_disk_device_reads", Optional(|it| Some(it.status.cache_disk?.device_reads)))
        .counter("evenkeel_cache_disk_reads_total", "Disk reads of the disk tier."),
    field("cache_disk_admitted", Optional(|it| Some(it.status.cache_disk?.admitted)))
        .counter("evenkeel_cache_disk_admitted_total", "Values admitted to the disk tier."),
    field("cache_disk_admitted_bytes", Optional(|it| Some(it.status.cache_disk?.admitted_bytes)))
        .counter("evenkeel_cache_disk_admitted_bytes_total", "The size of the keys and values admitted to the disk tier."),
    field("cache_disk_refused_unread", Optional(|it| Some(it.status.cache_disk?.refused_unread)))
        .counter("evenkeel_cache_disk_refused_unread_total", "Values not admitted because they had never been read."),
    field("cache_disk_refused_rate", Optional(|it| Some(it.status.cache_disk?.refused_rate)))
        .counter("evenkeel_cache_disk_refused_rate_total", "Values not admitted because of the write rate limit."),
    field("cache_disk_refused_busy", Optional(|it| Some(it.status.cache_disk?.refused_busy)))
        .counter("evenkeel_cache_disk_refused_busy_total", "Values not admitted because the disk was behind or they were too large."),
    field("cache_disk_written_bytes", Optional(|it| Some(it.status.cache_disk?.written_bytes)))
        .counter("evenkeel_cache_disk_written_bytes_total", "Bytes written to the disk tier's segments."),
    field("cache_disk_note_writes", Optional(|it| Some(it.status.cache_disk?.note_writes)))
        .counter("evenkeel_cache_disk_tombstone_writes_total", "Writes of the disk tier's tombstone blocks."),
    field("cache_disk_evicted_segments", Optional(|it| Some(it.status.cache_disk?.evicted_segments)))
        .counter("evenkeel_cache_disk_evicted_segments_total", "Segments evicted from the disk tier."),
    field("cache_disk_reinserted", Optional(|it| Some(it.status.cache_disk?.reinserted)))
        .counter("evenkeel_cache_disk_reinserted_total", "Values kept when their segment was evicted."),
];

#[rustfmt::skip]
pub(super) const WARM_START: &[Figure] = &[
    field("warm_start_complete", Optional(|it| Some(it.warm_start?.is_complete.into())))
        .gauge("evenkeel_warm_start_complete", "1 if the last stop saved all in-memory keys and this start read the whole file."),
    field("warm_start_keys_at_stop", Optional(|it| it.warm_start?.keys_at_stop))
        .gauge("evenkeel_warm_start_keys_at_stop", "In-memory keys that the node had to save at its last stop."),
    field("warm_start_loaded_keys", Optional(|it| Some(it.warm_start?.loaded_keys)))
        .gauge("evenkeel_warm_start_loaded_keys", "Saved keys that this start has loaded."),
    field("warm_start_save_ms", Optional(|it| it.warm_start?.save_ms))
        .gauge("evenkeel_warm_start_save_seconds", "The time from the beginning of the last stop to the end of its save, which `node.shutdown_timeout_ms` limits.").milliseconds(),
    field("warm_start_load_ms", Optional(|it| Some(it.warm_start?.load_ms)))
        .gauge("evenkeel_warm_start_load_seconds", "The time that this start took to load the saved keys.").milliseconds(),
];
