//! Recognizes compressed and archived snapshots, and unpacks gzip, zlib, zip and zstd.
//!
//! The unpacked copy is an anonymous temporary file, so it is removed even if the process crashes.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::path::{Path, PathBuf};

use almadia_metrics::format_size;
use almadia_store::disk::is_archive;
use rawzip::{CompressionMethod, ZipArchive, ZipArchiveEntryWayfinder};
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use crate::etcd::is_bbolt;
use crate::space::{SpaceGuard, check_space};

/// Maximum unpacked size: twice etcd's recommended database limit. Larger snapshots must be unpacked manually.
const UNPACKED_BYTES_MAX: u64 = 16 << 30;

/// Maximum number of files in a zip archive that is searched for a snapshot.
const ZIP_FILES_MAX: usize = 1000;

/// The number of leading bytes needed to detect a file's format.
const BEGINNING_BYTES: u64 = 512;

/// Formats that are detected but not unpacked: signature offset, signature, name, and the command that unpacks it.
const OTHERS: [(usize, &[u8], &str, &str); 11] = [
    (0, b"\xfd7zXZ\0", "compressed with xz", "xz -d"),
    (0, b"\x5d\0\0", "compressed with lzma", "xz -d"),
    (0, b"BZh", "compressed with bzip2", "bzip2 -d"),
    (0, b"\x04\x22\x4d\x18", "compressed with lz4", "lz4 -d"),
    (0, b"LZIP", "compressed with lzip", "lzip -d"),
    (0, b"\x1f\x9d", "compressed with compress", "uncompress"),
    (0, b"7z\xbc\xaf\x27\x1c", "a 7z archive", "7z x"),
    (0, b"Rar!\x1a\x07", "a RAR archive", "unrar x"),
    (257, b"ustar", "a tar archive", "tar -xf"),
    (0, b"age-encryption.org/", "encrypted with age", "age -d"),
    (0, b"Salted__", "encrypted with OpenSSL", "openssl enc -d"),
];

/// The supported compression and archive formats.
#[derive(Clone, Copy, Debug)]
enum ContainerFormat {
    Gzip,
    Zlib,
    Zip,
    Zstd,
}

impl ContainerFormat {
    fn of(beginning: &[u8]) -> Option<Self> {
        match beginning {
            [0x1f, 0x8b, ..] => Some(Self::Gzip),
            // RFC 1950: the method deflate, no dictionary, and a header that is a multiple of 31.
            &[method, flags, ..]
                if method & 0x8f == 8
                    && flags & 0x20 == 0
                    && u16::from_be_bytes([method, flags]).is_multiple_of(31) =>
            {
                Some(Self::Zlib)
            }
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => Some(Self::Zip),
            // pzstd begins with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zlib => "zlib",
            Self::Zip => "zip",
            Self::Zstd => "zstd",
        }
    }
}

/// Returns `file` itself if it is not packed, or else an unpacked copy in the first writable directory of `scratch`.
/// The seek position of the result is unspecified.
pub(super) fn unpacked(file: File, scratch: &[&Path]) -> Result<File, String> {
    unpacked_within(file, scratch, UNPACKED_BYTES_MAX)
}

fn unpacked_within(mut file: File, scratch: &[&Path], bytes_max: u64) -> Result<File, String> {
    let beginning = beginning(&mut file).and_then(|beginning| file.rewind().map(|()| beginning));
    let beginning = beginning.map_err(|error| format!("cannot read the file: {error}"))?;
    let Some(packing) = ContainerFormat::of(&beginning) else {
        return check_is_snapshot(&beginning).map(|()| file);
    };
    let unpack = || {
        let mut copy = ScratchFile::create(scratch, bytes_max)?;
        match packing {
            ContainerFormat::Gzip => copy.fill(flate2::read::MultiGzDecoder::new(file)),
            ContainerFormat::Zlib => copy.fill(flate2::read::ZlibDecoder::new(file)),
            ContainerFormat::Zip => unzip(file, &mut copy),
            ContainerFormat::Zstd => copy.fill(ZstdReader::new(BufReader::new(file))),
        }
        .map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull => io::Error::other(format!("{}: {error}", copy.directory.display())),
            _ => error,
        })?;
        Ok(copy.file)
    };
    unpack().map_err(|error: io::Error| format!("cannot unpack the {} file: {error}", packing.name()))
}

pub(crate) fn beginning(content: impl Read) -> io::Result<Vec<u8>> {
    let mut beginning = Vec::new();
    content.take(BEGINNING_BYTES).read_to_end(&mut beginning)?;
    Ok(beginning)
}

/// Whether a file is a snapshot, or has a format that may contain one.
pub(crate) fn may_be_snapshot(beginning: &[u8]) -> bool {
    check_is_snapshot(beginning).is_ok()
        || ContainerFormat::of(beginning).is_some()
        || other_format(beginning).is_some()
}

/// Returns the description of a format in [`OTHERS`], and the command that unpacks it.
fn other_format(beginning: &[u8]) -> Option<(&'static str, &'static str)> {
    OTHERS.iter().find_map(|&(at, signature, what, command)| {
        beginning
            .get(at..)?
            .starts_with(signature)
            .then_some((what, command))
    })
}

/// Checks that a file is a snapshot. Otherwise, the error names its actual format.
fn check_is_snapshot(beginning: &[u8]) -> Result<(), String> {
    if is_bbolt(beginning) || is_archive(beginning) {
        return Ok(());
    }
    Err(match (other_format(beginning), ContainerFormat::of(beginning)) {
        (Some((what, command)), _) => format!("the file is {what}; unpack it first with '{command}'"),
        (_, Some(packing)) => format!(
            "it is another {} file; unpack the outer file first",
            packing.name()
        ),
        _ if beginning.len() < 32 => {
            format!(
                "the file is {} bytes long, too short for a snapshot",
                beginning.len()
            )
        }
        _ => "not an Almadia or etcd snapshot".to_owned(),
    })
}

/// The file that receives the unpacked snapshot.
struct ScratchFile {
    file: File,
    bytes_max: u64,
    directory: PathBuf,
}

impl ScratchFile {
    fn create(directories: &[&Path], bytes_max: u64) -> io::Result<Self> {
        let create = |directory| Some((directory, tempfile::tempfile_in(directory).ok()?));
        let (directory, file) = directories.iter().find_map(create).ok_or_else(|| {
            io::Error::other(
                "no writable directory for the unpacked copy; set TMPDIR to a writable directory",
            )
        })?;
        Ok(Self {
            file,
            bytes_max,
            directory: directory.to_path_buf(),
        })
    }

    fn check_fits(&self, bytes: u64) -> io::Result<()> {
        if bytes > self.bytes_max {
            return Err(io::Error::other(format!(
                "the unpacked snapshot is larger than {}, the limit for a compressed snapshot; unpack it manually",
                format_size(self.bytes_max.cast_signed())
            )));
        }
        Ok(())
    }

    /// Copies `content` to the file. Fails early if it is not a snapshot.
    fn fill(&mut self, mut content: impl Read) -> io::Result<()> {
        let beginning = beginning(&mut content)?;
        check_is_snapshot(&beginning).map_err(|why| io::Error::other(format!("invalid content: {why}")))?;
        let mut writer = io::BufWriter::with_capacity(1 << 20, SpaceGuard::new(&self.file, &self.directory));
        let bytes = io::copy(
            &mut beginning.chain(content).take(self.bytes_max + 1),
            &mut writer,
        )?;
        writer.flush()?;
        self.check_fits(bytes)
    }
}

/// Extracts the only snapshot in a zip archive, ignoring other files such as RKE cluster state or macOS attributes.
fn unzip(file: File, copy: &mut ScratchFile) -> io::Result<()> {
    let mut buffer = vec![0; rawzip::RECOMMENDED_BUFFER_SIZE];
    let archive = ZipArchive::from_file(file, &mut buffer).map_err(io::Error::other)?;
    let open = |place: ZipArchiveEntryWayfinder, method| -> io::Result<Box<dyn Read + '_>> {
        let entry = archive.get_entry(place).map_err(io::Error::other)?;
        let content: Box<dyn Read> = match method {
            CompressionMethod::STORE => Box::new(entry.reader()),
            CompressionMethod::DEFLATE => Box::new(flate2::read::DeflateDecoder::new(entry.reader())),
            other => {
                return Err(io::Error::other(format!(
                    "unsupported compression method {other}; unpack the archive first with 'unzip'"
                )));
            }
        };
        Ok(Box::new(entry.verifying_reader(content)))
    };
    let (mut entries, mut files) = (archive.entries(&mut buffer), Vec::new());
    while let Some(entry) = entries.next_entry().map_err(io::Error::other)? {
        if entry.flags().is_encrypted() {
            return Err(io::Error::other(
                "the archive is encrypted; unpack it first with 'unzip'",
            ));
        }
        if files.len() == ZIP_FILES_MAX {
            return Err(io::Error::other(format!(
                "the archive contains more than {ZIP_FILES_MAX} files; extract the snapshot first"
            )));
        }
        files.extend((!entry.is_dir()).then(|| (entry.wayfinder(), entry.compression_method())));
    }
    let mut snapshots = Vec::new();
    for &(place, method) in &files {
        // `fill` says what a single file is instead.
        if files.len() == 1 || check_is_snapshot(&beginning(open(place, method)?)?).is_ok() {
            snapshots.push((place, method));
        }
    }
    let [(place, method)] = snapshots[..] else {
        let count = snapshots.len();
        return Err(io::Error::other(format!(
            "the archive contains {count} snapshots, expected exactly one; extract the snapshot to restore first"
        )));
    };
    copy.check_fits(place.uncompressed_size_hint())?;
    check_space(&copy.directory, place.uncompressed_size_hint())?;
    copy.fill(open(place, method)?)
}

/// Decodes all frames of a zstd file and verifies their checksums; the library's own reader stops after the first, unverified.
struct ZstdReader<R> {
    source: R,
    decoder: FrameDecoder,
    is_in_frame: bool,
}

impl<R: BufRead> ZstdReader<R> {
    fn new(source: R) -> Self {
        Self {
            source,
            decoder: FrameDecoder::new(),
            is_in_frame: false,
        }
    }

    fn begin_frame(&mut self) -> io::Result<()> {
        match self.decoder.reset(&mut self.source) {
            Ok(()) => self.is_in_frame = true,
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length, ..
            })) => {
                io::copy(&mut self.source.by_ref().take(length.into()), &mut io::sink())?;
            }
            Err(error) => return Err(io::Error::other(error)),
        }
        Ok(())
    }

    fn end_frame(&mut self) -> io::Result<()> {
        self.is_in_frame = false;
        match self.decoder.get_checksum_from_data() {
            Some(stored) if Some(stored) != self.decoder.get_calculated_checksum() => {
                Err(io::Error::other("the checksum of a frame does not match"))
            }
            _ => Ok(()),
        }
    }
}

impl<R: BufRead> Read for ZstdReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.is_in_frame {
                if self.source.fill_buf()?.is_empty() {
                    return Ok(0);
                }
                self.begin_frame()?;
            } else if self.decoder.can_collect() > 0 {
                return self.decoder.read(buffer);
            } else if self.decoder.is_finished() {
                self.end_frame()?;
            } else {
                let decoded = self
                    .decoder
                    .decode_blocks(&mut self.source, BlockDecodingStrategy::UptoBlocks(1));
                decoded.map_err(io::Error::other)?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    /// Returns dummy data with a snapshot signature.
    fn snapshot() -> Vec<u8> {
        let numbers = (0..1000_u32).flat_map(|number| (number * number).to_le_bytes());
        b"ALMA-bak".iter().copied().chain(numbers).collect()
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn zlib(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn zstd(bytes: &[u8]) -> Vec<u8> {
        compress_to_vec(bytes, CompressionLevel::Fastest)
    }

    fn zip(files: &[&[u8]]) -> Vec<u8> {
        let mut archive = rawzip::ZipArchiveWriter::new(Vec::new());
        for (number, bytes) in files.iter().enumerate() {
            let name = format!("backup/{number}");
            let file = archive
                .new_file(name.as_str())
                .compression_method(CompressionMethod::DEFLATE);
            let (mut entry, config) = file.start().unwrap();
            let mut writer = config.wrap(flate2::write::DeflateEncoder::new(
                &mut entry,
                flate2::Compression::fast(),
            ));
            writer.write_all(bytes).unwrap();
            let (encoder, descriptor) = writer.finish().unwrap();
            encoder.finish().unwrap();
            entry.finish(descriptor).unwrap();
        }
        archive.finish().unwrap()
    }

    fn packed() -> [Vec<u8>; 4] {
        [
            zlib(&snapshot()),
            gzip(&snapshot()),
            zstd(&snapshot()),
            zip(&[&snapshot()]),
        ]
    }

    fn unpack(bytes: &[u8], bytes_max: u64) -> Result<Vec<u8>, String> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes).unwrap();
        file.rewind().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let absent = directory.path().join("absent");
        let mut file = unpacked_within(file, &[&absent, directory.path()], bytes_max)?;
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
        let mut content = Vec::new();
        file.rewind().unwrap();
        file.read_to_end(&mut content).unwrap();
        Ok(content)
    }

    #[test]
    fn gzip_zlib_zip_and_zstd_are_unpacked_up_to_the_limit() {
        let snapshot = snapshot();
        let (front, back) = snapshot.split_at(700);
        let in_parts = [
            [gzip(front), gzip(back)].concat(),
            [b"\x50\x2a\x4d\x18\x02\0\0\0ab".to_vec(), zstd(front), zstd(back)].concat(),
            zip(&[b"{}", &snapshot, b""]),
        ];
        let len = snapshot.len() as u64;
        for bytes in packed().iter().chain(&in_parts) {
            assert_eq!(unpack(bytes, len).as_ref(), Ok(&snapshot));
            let error = unpack(bytes, len - 1).unwrap_err();
            assert!(error.contains("larger than 3.9 KiB, the limit"), "{error}");
        }
    }

    /// A valid file in another format is reported as that format, never as corrupt.
    #[test]
    fn errors_name_unsupported_formats() {
        let tar = [&[0; 257][..], b"ustar", &[0; 250]].concat();
        for (bytes, expected) in [
            (b"\xfd7zXZ\0\0\x04".to_vec(), "compressed with xz"),
            (b"BZh91AY&SY".to_vec(), "compressed with bzip2"),
            (gzip(&tar), "a tar archive"),
            (tar, "a tar archive"),
            (gzip(&gzip(&snapshot())), "another gzip file"),
            (zstd(&[0; 600]), "not an Almadia or etcd snapshot"),
            (zip(&[&snapshot(), &snapshot()]), "2 snapshots"),
            (zip(&[]), "0 snapshots"),
            (Vec::new(), "0 bytes long"),
        ] {
            let error = unpack(&bytes, 1 << 20).unwrap_err();
            assert!(error.contains(expected) && !error.contains("damaged"), "{error}");
        }
    }

    proptest! {
        /// A truncated or modified file is either rejected or yields the same snapshot.
        #[test]
        fn corruption_is_detected(format in 0..4_usize, at: prop::sample::Index, change in 1..=255_u8, is_cut: bool) {
            let mut bytes = packed()[format].clone();
            let at = at.index(bytes.len());
            if is_cut {
                bytes.truncate(at);
            } else {
                bytes[at] ^= change;
            }
            prop_assert!(unpack(&bytes, 1 << 20).ok().is_none_or(|content| content == snapshot()));
        }
    }
}
