//! Prints test progress to standard output, or to standard error in JSON mode.

use super::lines::ProgressLine;
use almadia_client::check::OutputLanguage;
use almadia_client::error::CommandError;
use almadia_client::global::Output;
use almadia_client::output::{print, tell};

/// Prints localized output and records the lines of the current test.
pub struct Reporter {
    language: OutputLanguage,
    output: Output,
    lines: Vec<String>,
}

impl Reporter {
    /// Creates a reporter.
    pub fn new(language: OutputLanguage, output: Output) -> Self {
        Self {
            language,
            output,
            lines: Vec::new(),
        }
    }

    /// Returns the output language.
    pub fn language(&self) -> OutputLanguage {
        self.language
    }

    /// Selects the text for the output language.
    pub fn pick<'a>(&self, es: &'a str, en: &'a str) -> &'a str {
        match self.language {
            OutputLanguage::Es => es,
            OutputLanguage::En => en,
        }
    }

    /// Returns and clears the recorded lines.
    pub fn take_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }

    /// Prints a predefined progress line.
    pub fn says(&mut self, line: ProgressLine) -> Result<(), String> {
        self.tells(line.text(self.language))
            .map_err(|error| error.to_string())
    }

    /// Prints a line of free text.
    pub fn tells(&mut self, text: String) -> Result<(), CommandError> {
        match self.output {
            Output::Text | Output::Etcdctl(_) => print(format!("{text}\n").as_bytes())?,
            Output::Json => tell(format_args!("{text}")),
        }
        self.lines.push(text);
        Ok(())
    }

    /// Prints the Spanish or the English text, depending on the output language.
    pub fn tells_pair(&mut self, es: String, en: String) -> Result<(), String> {
        let text = match self.language {
            OutputLanguage::Es => es,
            OutputLanguage::En => en,
        };
        self.tells(text).map_err(|error| error.to_string())
    }

    /// Reports the start of a test.
    pub fn opens(&mut self, name: &str) -> Result<(), CommandError> {
        self.tells(format!("{name} ....."))
    }

    /// Prints that a test has passed.
    pub fn passed(&mut self, name: &str) -> Result<(), CommandError> {
        let passed = self.pick("Superado", "Passed");
        self.tells(format!("..... {name} {passed}"))
    }

    /// Prints that a test has failed.
    pub fn failed(&mut self, name: &str, reason: &str) -> Result<(), CommandError> {
        let failed = self.pick("FALLO", "FAILED");
        self.tells(format!("..... {name} {failed}: {reason}"))
    }

    /// Reports that a test was skipped.
    pub fn left_out(&mut self, name: &str, reason: &str) -> Result<(), CommandError> {
        let left_out = self.pick("OMITIDA", "LEFT OUT");
        self.tells(format!("{name} {left_out}: {reason}"))
    }

    /// Prints the summary of a run that was not interrupted.
    pub fn sums_up(
        &mut self,
        passed: usize,
        left_out: usize,
        failed: usize,
        is_passed: bool,
    ) -> Result<(), CommandError> {
        let text = match self.language {
            OutputLanguage::Es => format!("superadas: {passed}, omitidas: {left_out}, falladas: {failed}"),
            OutputLanguage::En => format!("passed: {passed}, left out: {left_out}, failed: {failed}"),
        };
        self.tells(text)?;
        self.ends(is_passed)
    }

    /// Prints the final PASS or FAIL line.
    pub fn ends(&mut self, is_passed: bool) -> Result<(), CommandError> {
        self.tells(if is_passed { "PASS" } else { "FAIL" }.to_owned())
    }
}
