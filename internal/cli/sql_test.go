package cli

import (
	"os"
	"path/filepath"
	"testing"
)

func TestStatementsOfAFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "tables.sql")
	if err := os.WriteFile(file, []byte("\xff\xfes\x00e\x00l\x00e\x00c\x00t\x00 \x001\x00"), 0o600); err != nil {
		t.Fatal(err)
	}

	if got, err := (&sqlCommand{File: file}).statements(); err != nil || got != "select 1" {
		t.Errorf("got %q (%v), want the statement that the file has in UTF-16", got, err)
	}

	if _, err := (&sqlCommand{File: file, Text: "select 2"}).statements(); err == nil {
		t.Error("a text and a file at once were accepted")
	}
}
