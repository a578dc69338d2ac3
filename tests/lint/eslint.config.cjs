const js = require('@eslint/js');
const globals = require('globals');

module.exports = [
  js.configs.recommended,
  { languageOptions: { globals: globals.node }, ignores: ['server/src/http/console/**'] },
  { languageOptions: { globals: globals.browser }, files: ['server/src/http/console/**/*.js'] },
];
