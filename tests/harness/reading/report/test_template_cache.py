"""A template is compiled once for each state of its source and of Jinja's settings."""

import jinja2
import pytest

from splitbrain.harness.reading.report.template_cache import TemplateCache


@pytest.fixture
def render(tmp_path, monkeypatch):
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path / "cache"))

    def render(source="{{ x }}", settings="one"):
        """Return the text, and whether the template was compiled."""
        (tmp_path / "settings.py").write_text(settings)
        cache, compiled = TemplateCache(tmp_path / "settings.py"), []
        environment = jinja2.Environment(loader=jinja2.DictLoader({"page": source}), bytecode_cache=cache)
        compile_source = environment.compile
        environment.compile = lambda *arguments: compiled.append(1) or compile_source(*arguments)
        return environment.get_template("page").render(x=1), bool(compiled)

    return render


def test_only_a_change_compiles_again(render):
    assert [render(), render()] == [("1", True), ("1", False)]
    assert render(settings="two") == ("1", True)
    assert render("{{ x + 1 }}", "two") == ("2", True)


def test_a_damaged_cache_is_replaced(render, tmp_path):
    render()
    (file,) = (tmp_path / "cache/templates").iterdir()
    file.write_bytes(file.read_bytes()[:30])
    assert [render(), render()] == [("1", True), ("1", False)]


def test_an_unwritable_cache_is_no_error(render, tmp_path):
    (tmp_path / "cache").touch()
    assert [render(), render()] == [("1", True)] * 2
