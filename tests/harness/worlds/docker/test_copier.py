"""The copies of a Compose project's files. None of this needs an engine."""

import shutil

from splitbrain.harness.worlds.docker import copier


def test_files_that_change_during_the_copy_are_copied_again(tmp_path, monkeypatch):
    source, target, copy_file = tmp_path / "source", tmp_path / "target", shutil.copyfile
    (source / "old").mkdir(parents=True)
    (source / "old/log").write_text("1")

    def copy_and_rotate(*paths, **options):
        copy_file(*paths, **options)
        if (source / "old").exists():
            shutil.rmtree(source / "old")
            (source / "new").write_text("2")

    monkeypatch.setattr(shutil, "copyfile", copy_and_rotate)
    assert copier.copy_tree(source, target, ["."], []) == "copied"
    assert {one.name: one.read_text() for one in target.iterdir()} == {"new": "2"}


def test_a_large_source_and_a_mounted_link_are_refused(tmp_path):
    (tmp_path / "link").symlink_to(tmp_path)
    with (tmp_path / "large").open("w") as file:
        file.truncate(copier.BYTES_MAX + 1)
    assert copier.copy_tree(tmp_path, tmp_path / "copy", ["link"], []) == "symlink"
    assert copier.copy_tree(tmp_path / "large", tmp_path / "copy", ["."], []) == "too large"
