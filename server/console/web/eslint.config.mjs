import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import typescript from "typescript-eslint";

const MARKUP = "/^(innerHTML|outerHTML|insertAdjacentHTML|dangerouslySetInnerHTML|srcdoc)$/";

export default defineConfig(js.configs.recommended, typescript.configs.recommendedTypeChecked, {
  languageOptions: { parserOptions: { projectService: true } },
  rules: {
    "max-lines": ["error", 600],
    "max-lines-per-function": ["error", 70],
    "no-eval": "error",
    "no-restricted-syntax": ["error", { selector: `[name=${MARKUP}]`, message: "Text from clients must never be parsed as markup." }],
  },
});
